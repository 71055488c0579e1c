"""Tests that no text from users or servers controls the terminal."""

from __future__ import annotations

import io
import json

import pytest

from cluster.admin.console import Console
from cluster.admin.printable import printable, printable_name

UNSAFE = "é\x1b]0;title\x07\x9b2J\u202e\udc9b\rx"
ESCAPED = r"é\x1b]0;title\x07\xc2\x9b2J\xe2\x80\xae\x9b\x0dx"


def console_on(screen: io.StringIO, *, is_terminal: bool) -> Console:
    return Console(screen, screen, io.StringIO(), is_terminal, has_colours=False, progress_stream=screen)


@pytest.mark.parametrize("is_terminal", [False, True])
@pytest.mark.parametrize("method", ["line", "part", "info", "ok", "warn", "error", "complain"])
def test_the_console_escapes_all_text(method: str, is_terminal: bool) -> None:
    screen = io.StringIO()
    getattr(console_on(screen, is_terminal=is_terminal), method)(UNSAFE)
    assert screen.getvalue().rstrip("\n").removeprefix("error: ").removeprefix("warning: ") == ESCAPED


@pytest.mark.parametrize(("is_terminal", "expected"), [(False, UNSAFE), (True, ESCAPED)])
def test_only_a_pipe_gets_data_as_it_is(is_terminal: bool, expected: str) -> None:
    screen = io.StringIO()
    console_on(screen, is_terminal=is_terminal).data(UNSAFE)
    assert screen.getvalue() == expected + "\n"


def test_the_progress_bar_escapes_its_text() -> None:
    screen = io.StringIO()
    console_on(screen, is_terminal=True).progress("a\x07", 1).show(1, "b\x07")
    assert "\x07" not in screen.getvalue() and r"b\x07" in screen.getvalue()


def test_lines_and_json_stay_as_they_are() -> None:
    for text in "a:1\r\nb:\t2\n", json.dumps({"key": UNSAFE + "\x7f"}, indent=2):
        assert printable(text) == text


def test_a_name_stays_on_its_line() -> None:
    assert printable_name(b"a\n[OK]\xff") == r"a\x0a[OK]\xff"
