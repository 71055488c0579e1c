"""Tests of redis-cluster-node's command line, whose words become lines of configuration."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.node.config.command_line import Action, LaunchOptions, absolute_path, parse_command_line, version_line
from cluster.node.startup.launch import run_process
from tests.node.config.config_support import in_directory

__all__ = ["in_directory"]


def parse(*words: str) -> LaunchOptions:
    return parse_command_line(["redis-cluster-node", *words])


@pytest.mark.parametrize(
    ("words", "text"),
    [
        (["--port", "7000"], 'port "7000" '),
        (["--port", "7000", "--hz", "5"], 'port "7000" \nhz "5" '),
        (["--bind", "a", "b"], 'bind "a" "b" '),
        (["--port 7000", "--hz 5"], "port 7000 \nhz 5 "),
        (["--port"], "port "),
        (["--port", "--hz", "5"], 'port "--hz" "5" '),
        (["--title", "--save", "--save", "", "--hz", "5"], 'title "--save" \nsave "" \nhz "5" '),
        (["--save", "--hz", "5"], 'save ""\nhz "5" '),
        (["--hz", "5", "--save"], 'hz "5" \nsave ""'),
        (["--save", ""], 'save "" '),
        (["--sentinel", "--hz", "5"], 'sentinel \nhz "5" '),
        (["--hz", "5", "--sentinel"], 'hz "5" \nsentinel '),
        (["--a", 'x"y\n'], 'a "x\\"y\\n" '),
        (["--a 'b", "--c", "d"], 'a \'b \nc "d" '),
        (["-x"], '"-x" '),
    ],
)
def test_words_become_lines(words: list[str], text: str) -> None:
    assert parse(*words).overrides.decode() == text


def test_a_first_word_without_dash_is_the_file(in_directory: Path) -> None:
    options = parse("sub/redis.conf", "port", "7", "--hz", "5")

    assert options.config_path == f"{os.getcwd()}/sub/redis.conf"
    assert options.overrides == b'"port" "7" \nhz "5" '


@pytest.mark.parametrize(
    ("words", "from_stdin", "text"),
    [
        (["-"], True, ""),
        (["x.conf", "-"], True, ""),
        (["-", "--hz", "5"], True, 'hz "5" '),
        (["--hz", "5", "-"], True, 'hz "5" '),
        (["--hz", "-", "5"], False, 'hz "-" "5" '),
        (["x.conf", "-", "--hz", "5"], False, '"-" \nhz "5" '),
    ],
)
def test_a_dash_at_either_end_is_standard_input(words: list[str], from_stdin: bool, text: str) -> None:
    options = parse(*words)

    assert (options.from_stdin, options.overrides.decode()) == (from_stdin, text)


def test_no_words_at_all() -> None:
    assert parse() == LaunchOptions()
    assert not parse().has_arguments
    assert parse("--hz", "5").has_arguments


@pytest.mark.parametrize(
    ("word", "action"),
    [
        ("-v", Action.VERSION),
        ("--version", Action.VERSION),
        ("-h", Action.HELP),
        ("--help", Action.HELP),
        ("--check-system", Action.CHECK_SYSTEM),
    ],
)
def test_version_and_help_are_asked_for_by_the_first_word(word: str, action: Action) -> None:
    assert parse(word).action is action
    assert parse("--hz", "5", word).action is Action.RUN


@pytest.mark.parametrize("words", ["redis-check-rdb dump.rdb", "/bin/redis-check-aof --fix x", "valkey-check-aof"])
def test_the_names_of_the_file_checkers_are_refused(words: str, capfd: pytest.CaptureFixture[str]) -> None:
    assert run_process(words.split()) == 1
    name = words.partition(" ")[0].removeprefix("/bin/")
    assert f"{name} is a link to Hashslot's server" in capfd.readouterr().err


def test_sentinel_mode() -> None:
    assert parse("x.conf", "--sentinel").sentinel_mode
    assert parse_command_line(["/usr/bin/redis-sentinel", "x.conf"]).sentinel_mode
    assert parse_command_line([".venv/bin/redis-cluster-sentinel", "x.conf"]).sentinel_mode
    assert not parse("x.conf").sentinel_mode


def test_version_line_is_what_scripts_look_for() -> None:
    assert version_line("1.2.3").startswith("Redis server v=7.0.15 sha=00000000:0 malloc=")
    assert " bits=64 build=" in version_line("1.2.3")
    assert "Hashslot 1.2.3" in version_line("1.2.3")


@pytest.mark.parametrize(
    ("path", "absolute"),
    [
        ("/x/../y", "/x/../y"),
        (" x.conf\n", "{here}/x.conf"),
        ("./x.conf", "{here}/./x.conf"),
        ("../x.conf", "{above}/x.conf"),
        ("../../../../../../../../../x.conf", "/x.conf"),
    ],
)
def test_absolute_paths(in_directory: Path, path: str, absolute: str) -> None:
    here = os.getcwd()

    assert absolute_path(path) == absolute.format(here=here, above=os.path.dirname(here))


@given(st.lists(st.binary(max_size=12).map(lambda word: os.fsdecode(word.replace(b"\0", b""))), max_size=6))
def test_any_words_can_be_read(words: list[str]) -> None:
    options = parse(*words)

    assert b"\0" not in options.overrides


def test_a_sentinel_needs_a_file_for_its_state(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)

    assert run_process(["redis-cluster-node", "--sentinel"]) == 1
    assert "Sentinel needs config file on disk to save state. Exiting..." in capfd.readouterr().out
