"""The command line: parsing of arguments, errors, and fast help."""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from cluster import __version__
from cluster.admin.command_table import COMMAND_GROUPS
from cluster.admin.passwords import shown_arguments
from tests.support.servers import REPOSITORY, hashslot_cli
from tools import redis_cluster_cli as cli

HELP = """
import sys
sys.argv = ["redis-cluster-cli", {argument!r}]
import redis_cluster_cli
redis_cluster_cli.main()
print(*sorted(name for name in sys.modules if name.startswith("cluster.")))
"""


def listed_commands(text: str) -> set[str]:
    return {line.split()[0] for line in text.splitlines() if line.startswith("  ")} & set(cli.COMMANDS)


@pytest.mark.slow
@pytest.mark.parametrize("argument", ["help", "--help", "-h"])
def test_help_lists_the_commands_for_operators(argument: str) -> None:
    done = hashslot_cli(argument)

    assert done.returncode == 0
    assert {name for name, command in cli.COMMANDS.items() if not command.is_local} == listed_commands(done.stdout)
    assert " help testing " in done.stdout
    assert max(len(line) for line in done.stdout.splitlines()) <= 100


def test_help_testing_lists_the_other_commands() -> None:
    local = {name for name, command in cli.COMMANDS.items() if command.is_local}

    assert listed_commands(cli.help_text(["testing"])) == local


def test_each_command_belongs_to_one_group() -> None:
    assert sorted(name for names in COMMAND_GROUPS.values() for name in names) == sorted(cli.COMMANDS)
    assert "\n\nMove slots:\n  reshard " in cli.help_text([])


@pytest.mark.parametrize(
    ("path", "name"),
    [
        ("/opt/bin/hashslot", "hashslot"),
        ("/opt/lib/hashslot/__main__.py", "python -m hashslot"),
        ("/opt/hashslot/redis-cluster-cli", "redis-cluster-cli"),
    ],
)
def test_help_shows_the_name_of_the_call(path: str, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "argv", [path])

    assert cli.help_text([]).startswith(f"Usage: {name} [")
    assert cli.help_text(["up"]).startswith(f"usage: {name} up [")
    with pytest.raises(cli.CommandLineError, match=f"Try: {name} help"):
        cli.parse(["xyzzy"])


@pytest.mark.parametrize("name", list(cli.COMMANDS))
@pytest.mark.slow
def test_help_of_a_command(name: str) -> None:
    done = hashslot_cli("help", name)

    assert done.returncode == 0
    assert done.stdout.startswith(f"usage: redis-cluster-cli {name} [options] ")
    assert "example:" in done.stdout


@pytest.mark.parametrize("name", [name for name in cli.COMMANDS if name != "call"])
def test_every_example_can_be_parsed(name: str) -> None:
    words = shlex.split(cli.COMMANDS[name].example)

    assert cli.parse(words)[0] == name


@pytest.mark.slow
def test_version() -> None:
    done = hashslot_cli("--version")

    assert (done.returncode, done.stdout) == (0, f"redis-cluster-cli {__version__}\n")


@pytest.mark.slow
@pytest.mark.parametrize("argument", ["--help", "--version"])
def test_help_and_version_need_no_library(argument: str) -> None:
    """They answer in a broken installation, too. Without site-packages (-S), Python finds no library."""
    done = subprocess.run(
        [sys.executable, "-S", "-c", HELP.format(argument=argument)],
        capture_output=True,
        text=True,
        check=True,
        cwd=REPOSITORY / "tools",
        env={**os.environ, "PYTHONPATH": str(REPOSITORY)},
    )

    assert done.stdout.splitlines()[-1].split() == [
        "cluster.admin",
        *(f"cluster.admin.command_{part}" for part in ("line", "table", "words")),
        "cluster.admin.environment",
        "cluster.admin.unused_options",
        "cluster.base",
        "cluster.base.shell_commands",
    ]


@pytest.mark.slow
@pytest.mark.parametrize(
    "command",
    [
        [sys.executable, str(REPOSITORY / "tools" / "redis_cluster_cli.py")],
        [sys.executable, "-m", "tools.redis_cluster_cli"],
    ],
)
def test_ways_to_start_it(command: list[str], tmp_path: Path) -> None:
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    done = subprocess.run(
        [*command, "check", "127.0.0.1:1"],
        capture_output=True,
        text=True,
        check=False,
        cwd=REPOSITORY if "-m" in command else tmp_path,
        env=environment,
    )

    assert (done.returncode, done.stdout) == (1, "")
    assert done.stderr.startswith("Could not connect to Redis at 127.0.0.1:1: Connection refused\n")


@pytest.mark.parametrize(
    ("words", "complaint"),
    [
        (["xyzzy"], "[ERR] Unknown command 'xyzzy'. Try: redis-cluster-cli help"),
        (["chek", "127.0.0.1:1"], "[ERR] Unknown command 'chek'. Did you mean 'check'?"),
        (["help", "chek"], "[ERR] Unknown command 'chek'. Did you mean 'check'?"),
        (["--cluster", "xyzzy"], "Unknown --cluster subcommand 'xyzzy'."),
        (["--cluster", "check"], "[ERR] Wrong number of arguments for specified --cluster sub command"),
        (["create"], "[ERR] create needs the addresses of the nodes."),
        (
            ["check", "127.0.0.1"],
            "[ERR] Invalid arguments: you need to pass either a valid address (ie. 120.0.0.1:7000)",
        ),
        (["call", "nowhere", "PING"], "[ERR] Invalid arguments: you need to pass either a valid address"),
        (["create", "nowhere", "else"], "Invalid address format: nowhere"),
        (["create", "--replicas", "many", "a:1", "b:1"], "[ERR] Argument --replicas: 'many' is not a valid number."),
        (["create", "--replicas", "-1", "a:1", "b:1"], "[ERR] The number of replicas cannot be negative."),
        (["reshard", "127.0.0.1:1", "--pipeline", "0"], "[ERR] The pipeline must be at least 1 key."),
        (["reshard", "127.0.0.1:1", "--timeout", "0"], "[ERR] The timeout must be at least 1 millisecond."),
        (["rebalance", "127.0.0.1:1", "--weight", "abc"], "*** invalid input abc"),
        (["set-timeout", "127.0.0.1:1", "soon"], "[ERR] Not a number of milliseconds: soon"),
        (["set-timeout", "127.0.0.1:1", "9" * 5000], "[ERR] Not a number of milliseconds: 9999"),
        (["check", "127.0.0.1:1", "--frobnicate"], "[ERR] Unrecognized arguments: --frobnicate."),
        (["-a"], "[ERR] Argument -a/--pass: expected one argument."),
        (["--yes"], "[ERR] No command given. Try: redis-cluster-cli help"),
    ],
)
@pytest.mark.slow
def test_what_cannot_be_understood(words: list[str], complaint: str) -> None:
    done = hashslot_cli(*words)

    assert done.returncode == 1
    assert (done.stdout + done.stderr).startswith(complaint)
    assert "Traceback" not in done.stderr


@pytest.mark.slow
def test_no_arguments_at_all_show_the_help_and_fail() -> None:
    done = hashslot_cli()

    assert done.returncode == 1
    assert done.stdout.startswith("Usage: ")


@pytest.mark.parametrize(
    "words",
    [
        ["create", "--replicas", "1", "--yes", "a:1", "b:1"],
        ["create", "a:1", "--replicas", "1", "b:1", "--yes"],
        ["--yes", "create", "a:1", "b:1", "--replicas=1"],
        ["--cluster", "create", "a:1", "b:1", "--cluster-replicas", "1", "--cluster-yes"],
    ],
)
def test_options_stand_where_people_put_them(words: list[str]) -> None:
    name, arguments = cli.parse(words)

    assert (name, arguments.words, arguments.replicas, arguments.yes) == ("create", ["a:1", "b:1"], 1, True)


@pytest.mark.parametrize(
    "words",
    [
        ["-a", "pw", "--user", "admin", "info", "a:1"],
        ["info", "a:1", "--pass", "pw", "--user", "admin"],
        ["--user", "admin", "info", "-a", "pw", "a:1"],
    ],
)
def test_the_password_stands_before_or_after_the_command(words: list[str]) -> None:
    _, arguments = cli.parse(words)

    assert (arguments.password, arguments.user, arguments.words) == ("pw", "admin", ["a:1"])


@pytest.mark.parametrize(
    "words",
    [
        ["call", "--only-masters", "a:1", "SET", "k", "-1"],
        ["call", "a:1", "SET", "k", "-1", "--cluster-only-masters"],
    ],
)
def test_call_passes_on_what_looks_like_an_option(words: list[str]) -> None:
    _, arguments = cli.parse(words)

    assert (arguments.words, arguments.only_masters, arguments.only_replicas) == (
        ["a:1", "SET", "k", "-1"],
        True,
        False,
    )


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        (["-u", "rediss://a%20b:p%40%2F@[::1]:7000/0", "check"], ("a b", "p@/", True, ["::1:7000"])),
        (["-e", "--raw", "-u", "valkey://pw@other", "--cluster", "check", "a:1"], (None, "pw", None, ["a:1"])),
        (["check", "a:1", "-u", "redis://:pw@h", "-a", "-e x", "--no-raw", "--verbose"], (None, "-e x", None, ["a:1"])),
        (["-a", "pw", "-u", "redis://h", "call", "a:1", "ECHO", "-e"], (None, "pw", None, ["a:1", "ECHO", "-e"])),
    ],
)
def test_the_general_options_of_redis_cli(words: list[str], expected: tuple[object, ...]) -> None:
    _, arguments = cli.parse(words)

    assert tuple(getattr(arguments, name, None) for name in ("user", "password", "tls", "words")) == expected


@pytest.mark.parametrize(
    "words",
    [
        ["-u", "http://:secret@h", "check", "a:1"],
        ["-u", "redis://:secret@h:port", "check"],
        ["-uredis://secret@h/db", "check"],
        ["create", "redis://:secret@h:1", "redis://secret:1@h"],
        ["redis://:secret@h:1"],
        ["import", "nowhere", "--cluster-from-pass", "secret", "--from-pass=secret"],
        ["call", "-a", "secret", "nowhere", "PING"],
    ],
)
def test_a_password_is_in_no_message_and_not_in_ps(words: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(words) == 1
    assert "secret" not in "".join([*capsys.readouterr(), *shown_arguments(words)])


def test_a_failure_is_one_json_document_too(capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["shutdown", "--json", "--wait", "-1", "a:1"]) == 1
    assert json.loads(capsys.readouterr().out) == {"ok": False, "error": "Not a number of seconds to wait: -1"}


def test_reshard_options() -> None:
    words = ["--from", "x,y", "--to", "z", "--slots", "10", "--timeout", "500", "--pipeline", "5", "--replace"]
    _, arguments = cli.parse(["reshard", "a:1", *words])

    assert (arguments.from_, arguments.to, arguments.slots) == ("x,y", "z", 10)
    assert (arguments.timeout, arguments.pipeline, arguments.replace) == (500, 5, True)


@pytest.mark.slow
def test_a_password_on_the_command_line_is_warned_of_and_can_be_silenced() -> None:
    warning = "Warning: Using a password with '-a' option on the command line interface may not be safe.\n"

    assert hashslot_cli("-a", "pw", "check", "127.0.0.1:1").stderr.startswith(warning)
    assert warning not in hashslot_cli("-a", "pw", "--no-auth-warning", "check", "127.0.0.1:1").stderr


@pytest.mark.slow
def test_output_that_nobody_reads_is_no_traceback() -> None:
    done = subprocess.run(
        f"{sys.executable} tools/redis_cluster_cli.py help | true",
        shell=True,
        capture_output=True,
        text=True,
        check=False,
        cwd=REPOSITORY,
    )

    assert "Traceback" not in done.stderr


def test_every_command_is_carried_out_by_a_function() -> None:
    assert all(callable(cli.runner_of(name)) for name in cli.COMMANDS)


def test_the_options_with_which_redis_cli_names_a_node_change_nothing() -> None:
    for words in (
        "-c -h 127.0.0.1 -p 7000 --cluster check 10.0.0.1:7001",
        "-h 127.0.0.1 --cluster check 10.0.0.1:7001 -p 7000 -c",
        "--cluster check 10.0.0.1:7001 -h 127.0.0.1",
    ):
        name, arguments = cli.parse(words.split())
        assert (name, arguments.words) == ("check", ["10.0.0.1:7001"])
    call = ["call", "h:1", "CONFIG", "SET", "requirepass", "-c", "-h", "x"]
    assert cli.parse(call)[1].words == call[1:]
    with pytest.raises(cli.CommandLineError, match="Argument -h: expected one argument"):
        cli.parse(["check", "h:1", "-h", "--yes"])


@pytest.mark.parametrize(
    ("options", "login"),
    [
        (["-a", "secret"], " --askpass"),
        (["--user", "an n", "--askpass"], " --user 'an n' --askpass"),
        (["--user", "ann"], " --user ann"),
        ([], ""),
    ],
)
def test_suggested_commands_ask_for_a_password_that_was_typed(options: list[str], login: str) -> None:
    assert cli._login_options(cli.parse([*options, "check", "h:1"])[1]) == login


@pytest.mark.linux
@pytest.mark.parametrize("closed", ["<&-", ">&-", "2>&-", "<&- >&- 2>&-", ">/dev/full", "2>/dev/full"])
@pytest.mark.parametrize(("words", "status"), [("help", 0), ("check 127.0.0.1:1", 1), ("check", 1)])
@pytest.mark.slow
def test_without_its_standard_streams_it_does_what_it_can(closed: str, words: str, status: int) -> None:
    program = f"unset PYTHONUNBUFFERED; {sys.executable} tools/redis_cluster_cli.py {words}"
    done = subprocess.run(
        ["sh", "-c", f"{program} {closed}"], capture_output=True, text=True, cwd=REPOSITORY, check=False
    )
    assert done.returncode == (1 if closed == ">/dev/full" else status)
    assert "Traceback" not in done.stderr
    assert "Exception ignored" not in done.stderr


@pytest.mark.slow
def test_reshard_starts_without_the_modules_of_values_and_of_other_commands() -> None:
    code = "import sys, cluster.admin.commands, cluster.admin.slots.reshard; print(*sys.modules)"
    done = subprocess.run([sys.executable, "-c", code], cwd=REPOSITORY, capture_output=True, text=True, check=True)

    unneeded = (
        "cluster.store.persistence",
        "cluster.base.settings",
        "cluster.admin.watch",
        "cluster.admin.inspection.doctor",
    )
    loaded = {name for name in done.stdout.split() if name.startswith(unneeded)}
    assert loaded <= {"cluster.store.persistence", "cluster.store.persistence.rdb_format"}  # Its constants.


@pytest.mark.slow
def test_restore_of_an_rdb_file_starts_without_the_modules_of_manifests_and_of_the_server() -> None:
    code = (
        "import sys, cluster.admin.commands, cluster.admin.loading.restore as restore; "
        "restore.find_files(['dump.rdb']); print(*sys.modules)"
    )
    done = subprocess.run([sys.executable, "-c", code], cwd=REPOSITORY, capture_output=True, text=True, check=True)

    assert not {"msgspec", "cluster.extensions.history", "cluster.store.keyspace.keyspace"} & set(done.stdout.split())
