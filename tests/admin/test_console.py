"""The different outputs to a terminal and to a pipe."""

from __future__ import annotations

import functools
import io
import os
import pty
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.admin.console import Console, bar_text, wrapped
from cluster.admin.errors import Aborted
from tests.support.servers import REPOSITORY

ESCAPE = re.compile(r"\x1b\[[0-9;]*[mK]")


def given_console(
    *, is_terminal: bool, has_colours: bool, answers: str = ""
) -> tuple[Console, io.StringIO, io.StringIO]:
    out, err = io.StringIO(), io.StringIO()
    console = Console(
        out=out,
        err=err,
        answers=io.StringIO(answers),
        is_terminal=is_terminal,
        has_colours=has_colours,
        progress_stream=err if is_terminal else None,
    )
    return console, out, err


def test_a_pipe_gets_no_escapes_no_hints_and_no_bar() -> None:
    console, out, err = given_console(is_terminal=False, has_colours=False)
    console.info(">>> Working")
    with console.progress("Moving", 10) as bar:
        bar.show(5)
    console.ok("[OK] Done.")
    console.hint("Try something else.")

    assert out.getvalue() == ">>> Working\n[OK] Done.\n"
    assert err.getvalue() == ""
    assert not bar.replaces_lines


def test_suggested_commands_can_log_in_and_be_found() -> None:
    console, out, _ = given_console(is_terminal=True, has_colours=False)
    console.program = ".venv/bin/redis-cluster-cli"
    console.login_options = " --user ann --askpass"
    console.hint("Try: redis-cluster-cli fix h:1\n  redis-cli -c -h h")

    assert out.getvalue() == (
        "Try: .venv/bin/redis-cluster-cli --user ann --askpass fix h:1\n  redis-cli --user ann --askpass -c -h h\n"
    )

    console.shows_hints = False
    console.hint("Try something else.")
    assert "else" not in out.getvalue()


def test_verbose_terminal_gets_redis_clis_colours_and_hints() -> None:
    console, out, _ = given_console(is_terminal=True, has_colours=True)
    console.is_verbose = True
    error = functools.partial(console.finding, is_error=True)
    for say in (console.info, console.ok, console.finding, error, console.line, console.hint):
        say("x")

    assert out.getvalue() == ("\x1b[29;1mx\x1b[0m\n\x1b[32;1mx\x1b[0m\n\x1b[33;1mx\x1b[0m\n\x1b[31;1mx\x1b[0m\nx\nx\n")


def test_brief_format_replaces_markers_by_labels_and_drops_steps() -> None:
    console, out, _ = given_console(is_terminal=True, has_colours=False)
    console.err = out
    console.step(">>> Sending CLUSTER MEET")
    console.info(">>> The plan")
    console.line("*** a key")
    console.warn("*** WARNING: Late.")
    console.error("[ERR] Broken.")
    console.advise("Repair it.")
    console.ok("[OK] Done.")

    assert out.getvalue() == "The plan\n*** a key\nwarning: Late.\nerror: Broken.\n  Repair it.\nDone.\n"


@pytest.mark.parametrize(("typed", "expected"), [("y\n", True), ("YES\n", True), ("\n", False), ("yesterday\n", False)])
def test_brief_format_accepts_y_as_consent(typed: str, expected: bool) -> None:
    assert given_console(is_terminal=True, has_colours=False, answers=typed)[0].confirm("Go?") is expected


def test_long_message_is_wrapped_between_words_but_never_within_a_command() -> None:
    command = "redis-cluster-cli restore 10.0.0.1:7000 'my backups/of last monday' --missing"
    text = f"error: The node with the address 10.0.0.1:7000 has lost some of its keys.\n  To get them back: {command}"

    assert wrapped(text, 50).splitlines() == [
        "error: The node with the address 10.0.0.1:7000 has",
        "  lost some of its keys.",
        "  To get them back:",
        f"    {command}",
    ]
    assert wrapped(f"  {command}", 50) == f"  {command}"


def test_the_bar_is_gone_before_anything_else_is_printed() -> None:
    console, out, err = given_console(is_terminal=True, has_colours=False)
    console.progress_stream = console.err = out  # One screen.
    with console.progress("Moving slots", 4) as bar:
        assert bar.replaces_lines
        bar.show(4, "slot 7")
        console.line("a line")

    assert out.getvalue().endswith("\r\x1b[Ka line\n")
    assert "Moving slots  [" in out.getvalue()
    assert err.getvalue() == ""


@pytest.mark.slow
@given(
    st.text("abc ", max_size=30),
    st.integers(0, 50),
    st.integers(0, 50),
    st.text("xyz", max_size=40),
    st.integers(0, 120),
)
def test_the_bar_never_exceeds_the_line(label: str, done: int, total: int, note: str, columns: int) -> None:
    assert len(bar_text(label, done, total, note, columns)) <= columns


def test_the_bar_at_a_usual_width() -> None:
    assert bar_text("Moving slots", 5, 10, "slot 7", 79) == (
        "Moving slots  [###############---------------]  5/10  slot 7"
    )


def test_the_note_goes_first_where_there_is_no_room() -> None:
    assert bar_text("Moving slots", 5, 10, "slot 7 from somewhere far away", 40) == "Moving slots  [####----]  5/10"


@pytest.mark.parametrize(("typed", "expected"), [("yes\n", True), ("yes  \n", True), ("no\n", False), ("y\n", False)])
def test_confirming(typed: str, expected: bool) -> None:
    console, out, _ = given_console(is_terminal=False, has_colours=False, answers=typed)

    assert console.confirm("Can I set the above configuration?") is expected
    assert out.getvalue() == "Can I set the above configuration? (type 'yes' to accept): "


def test_the_end_of_input_is_nobody_to_ask() -> None:
    console, _, _ = given_console(is_terminal=False, has_colours=False)

    with pytest.raises(Aborted):
        console.ask("? ")


# The real process on a real pseudo-terminal


@contextmanager
def pseudo_terminal() -> Iterator[tuple[int, int]]:
    ours, theirs = pty.openpty()
    try:
        yield ours, theirs
    finally:
        for fd in (ours, theirs):
            try:
                os.close(fd)
            except OSError:
                pass


def printed_on_terminal(**environment: str) -> str:
    """Return the output of a process whose three standard streams are a terminal."""
    program = (
        "import os\nfrom cluster.admin.console import Console\n"
        "c = Console.from_process(os.environ)\nc.ok('ok')\nc.hint('hint')\n"
        "with c.progress('Bar', 2) as bar:\n    bar.show(2)\n"
    )
    with pseudo_terminal() as (ours, theirs):
        environ = {**os.environ, "TERM": "xterm", **environment}
        environ.pop("NO_COLOR", None) if "NO_COLOR" not in environment else None
        done = subprocess.run(
            [sys.executable, "-c", program],
            stdin=theirs,
            stdout=theirs,
            stderr=theirs,
            env=environ,
            cwd=REPOSITORY,
            timeout=30,
            check=True,
        )
        assert done.returncode == 0
        os.close(theirs)
        text = b""
        try:
            while piece := os.read(ours, 4096):
                text += piece
        except OSError:
            pass  # The other end is closed: that is all there was.
        return text.decode()


@pytest.mark.slow
def test_a_process_on_a_terminal() -> None:
    text = printed_on_terminal()

    assert "\x1b[32;1mok\x1b[0m" in text
    assert "hint" in text
    assert "Bar  [" in text


@pytest.mark.slow
def test_no_color_is_respected() -> None:
    text = printed_on_terminal(NO_COLOR="1")

    assert "ok" in text and "hint" in text
    assert re.findall(r"\x1b\[[0-9;]*m", text) == []


@pytest.mark.slow
def test_a_dumb_terminal_gets_neither_colours_nor_a_bar() -> None:
    text = printed_on_terminal(TERM="dumb")

    assert ESCAPE.findall(text) == []
    assert "hint" in text
