"""Mistakes on the command line, other spellings, and the options of suggested commands."""

from __future__ import annotations

import io
import shlex

import pytest

from cluster.admin.command_line import CommandLineError, carried_options, help_text, parse
from cluster.admin.command_table import COMMANDS
from cluster.admin.console import Console
from tools.redis_cluster_cli import main

DELUSER = ["call", "h:1", "ACL", "DELUSER", "app"]


@pytest.mark.parametrize(
    ("mistake", "suggestion"),
    [
        ("--cluster-only-replica", "--cluster-only-replicas?"),
        ("--only-replica", "--only-replicas?"),
        ("--only-primary", "--only-primaries?"),
        ("--Only_Masters", "--only-masters?"),
        ("-only-replicas", "--only-replicas?"),
        ("-cluster-only-replicas", "--cluster-only-replicas?"),
        ("\N{EM DASH}only-replicas", "--only-replicas?"),
        ("---only-replicas", "--only-replicas?"),
        ("--only-replicas=yes", "--only-replicas"),
        ("-- only-replicas", "cannot contain a space"),
        ("--cluster only-replicas", "cannot contain a space"),
        ("--dry-run", "put -- before their command"),
    ],
)
def test_no_unknown_option_of_call_becomes_an_argument(mistake: str, suggestion: str) -> None:
    for place in range(1, len(DELUSER) + 1):
        with pytest.raises(CommandLineError) as refusal:
            parse([*DELUSER[:place], *mistake.split(), *DELUSER[place:]])
    assert suggestion in str(refusal.value)


def test_the_options_of_call_stand_anywhere() -> None:
    options = ["--cluster-yes", "-a", "-pw", "--user", "ann", "--json", "--only-primaries"]
    _, arguments = parse(["-c", "--cluster", *DELUSER, *options])
    assert arguments.words == DELUSER[1:]
    assert (arguments.password, arguments.user, arguments.json, arguments.only_masters) == ("-pw", "ann", True, True)
    assert arguments.note.endswith(": -a --user --json")
    assert not hasattr(parse([*DELUSER, "--only-masters", "--tls", "--cacert", "ca.crt"])[1], "note")


@pytest.mark.parametrize(
    "words",
    [
        ["-1", "-inf", "-", "+", "-::1", "-@all", "-flushall", "-cluster", "-user", ""],
        ["-c", "-e", "-x", "-h", "b", "-p", "c", "-a", "d", "-u", "e", "--", "f", "call"],
        ["-- comment\nreturn 1", "--[[x]]", "--cluster-x y"],
    ],
)
@pytest.mark.parametrize("start", ["call h:1", "-a call -c call -h x --only-masters h:1 --json"])
def test_call_sends_arguments_that_are_no_options(start: str, words: list[str]) -> None:
    assert parse([*start.split(), "X", *words])[1].words == ["h:1", "X", *words]


@pytest.mark.parametrize("start", ["call -- h:1", "call h:1 --", "--cluster call h:1 --only-masters --"])
def test_call_sends_everything_after_two_hyphens(start: str) -> None:
    words = ["X", "--cluster-x", "-a", "b", "--", "--cluster", "--only-masters", "--json"]
    assert parse([*start.split(), *words])[1].words == ["h:1", *words]


@pytest.mark.parametrize("line", ["call h:1 RPUSH l a --cluster", "call -n 3 h:1 DEL k", "call h:1 -1 DEL k"])
def test_call_drops_no_word(line: str) -> None:
    with pytest.raises(CommandLineError, match="Nothing was sent"):
        parse(line.split())


@pytest.mark.parametrize(
    ("line", "name", "value"),
    [
        ("add-node a:1 b:1 --cluster-replica", "slave", True),
        ("add-node a:1 b:1 --replica --primary-id x", "master_id", "x"),
        ("add-node a:1 b:1 --cluster-primaries-id x", "master_id", "x"),
        ("rebalance a:1 --cluster-use-empty-primaries", "use_empty_masters", True),
        ("rebalance a:1 --cluster-use-atomic-slot-migration", "key_by_key", False),
        ("fix a:1 --cluster-fix-with-unreachable-primaries", "fix_with_unreachable_masters", True),
        ("--cluster-replicas 1 --cluster create a:1 b:1", "replicas", 1),
    ],
)
def test_the_spellings_of_valkey_cli(line: str, name: str, value: object) -> None:
    assert getattr(parse(line.split())[1], name) == value


@pytest.mark.parametrize(
    ("line", "text"),
    [
        ("create a:1 b:1 --cluster-replica 1", "--cluster-replica. Did you mean --cluster-replicas?"),
        ("rebalance a:1 --use-empty-primary", "Did you mean --use-empty-primaries?"),
        ("--pas=secret check a:1", "--pas. Did you mean --pass?"),
        ("--pas secret check a:1", "--pas. Did you mean --pass?"),
        ("reshard a:1 --cluster-simulate", "reshard does not have this option"),
        ("rebalance a:1 --cluster-to b:1", "rebalance does not have this option"),
        ("add-node a:1 b:1 --cluster-slave --cluster-master-id=", "--cluster-master-id: the value is empty"),
        ("fail-next --key --port=6400", "--key: expected one argument"),
        ("reset --key k", "cannot choose a server by --key"),
        ("restore -p 6400 --check backup", "as an argument, not with -p"),
        ("check -s redis.sock", "as an argument, not with -s"),
        ("--cluster call a:1 SET k -x", "Put -x before --cluster"),
        ("create a:1 b:1 --cluster-replicas many", "Argument --cluster-replicas: 'many' is not"),
        ("run --sentinal -- true", "Did you mean --sentinel?"),
    ],
)
def test_an_error_uses_the_spelling_of_the_user(line: str, text: str) -> None:
    with pytest.raises(CommandLineError) as refusal:
        parse(line.split())
    assert text in str(refusal.value)


def test_help_begins_with_the_options_of_the_command() -> None:
    text = help_text(["reshard"])
    assert text.index("--from") < text.index("--yes") < text.index("--pass") < text.index("--tls-ciphers")


@pytest.mark.parametrize(
    ("given", "suggested", "expected"),
    [
        (
            "reshard a:1 --from all --to b --slots 9 --key-by-key --cluster-timeout 5 --replace --yes",
            "reshard a:1 --to c --ranges 1-3",
            {"key_by_key": True, "timeout": 5, "replace": True, "yes": True, "to": "c", "slots": None, "from_": None},
        ),
        ("rebalance a:1 --pipeline 3 --replace --yes", "fix a:1", {"pipeline": 3, "replace": False, "yes": None}),
        ("check a:1 --search-multiple-owners", "fix a:1", {"search_multiple_owners": True}),
        ("hand-over a:1 b:1 --allow-differences", "hand-over a:1 a:1=b:1", {"allow_differences": True}),
        ("create a:1 b:1 --yes", "reshard a:1", {"yes": None}),
    ],
)
@pytest.mark.parametrize("login", ["", " --user ann"])
def test_a_suggested_command_has_the_given_options(
    given: str, suggested: str, expected: dict[str, object], login: str
) -> None:
    out = io.StringIO()
    console = Console(out, out, out, False, False, None, carried_options=carried_options(*parse(given.split())))
    console.login_options = login
    console.warn(f"redis-cluster-cli {suggested}")
    line = out.getvalue().strip()
    _, arguments = parse(shlex.split(line)[1:])
    assert {name: getattr(arguments, name, None) for name in expected} == expected
    assert hasattr(arguments, "user") == bool(login)
    assert console.suggestion(line) == line


@pytest.mark.parametrize("name", [name for name, command in COMMANDS.items() if command.is_local])
def test_a_local_command_uses_or_refuses_an_option_that_names_a_server(name: str) -> None:
    words = ["x"] * COMMANDS[name].at_least
    for line in ([name, "-p", "6400"], ["-h", "localhost", "-p", "6400", name]):
        assert parse([*line, *words])[1].port == 6400
    for line in ([name, "-h", "other"], ["-u", "redis://localhost:6400", name], [name, "-s", "redis.sock"]):
        if name == "status" and "-s" not in line:
            assert parse(line)[1].words in (["other:6379"], ["localhost:6400"])
            continue
        with pytest.raises(CommandLineError, match="--port N"):
            parse([*line, *words])


@pytest.mark.parametrize(
    ("line", "name", "value"),
    [
        ("shutdown -p 6400", "words", ["127.0.0.1:6400"]),
        ("-u redis://a check -p 6400", "words", ["a:6400"]),
        ("-u redis://:6400 -h b check", "words", ["b:6400"]),
        ("shutdown -p 6400 a:1", "note", "Note: Ignored, because the arguments name the node: -p"),
        ("--key kill without-quorum", "node_of", "kill"),
        ("--user app up", "username", "app"),
        ("--single run npm test -- -p 1", "words", ["npm", "test", "--", "-p", "1"]),
        ("import a:1 --cluster-from-pass -c", "from_pass", "-c"),
        ("-a --cluster-x check a:1", "password", "--cluster-x"),
        ("rebalance --weight a=1 b=2 c:1", "weight", ["a=1", "b=2"]),
    ],
)
def test_an_option_has_its_meaning_in_any_place(line: str, name: str, value: object) -> None:
    assert getattr(parse(line.split())[1], name) == value


@pytest.mark.parametrize(
    ("line", "suggestion"),
    [
        ("meet 127.0.0.1 1 localhost 2", "meet 127.0.0.1:1 localhost:2"),
        (
            "add-node ::1 1 localhost:2 --cluster-slave -a secret",
            "add-node ::1:1 localhost:2 --cluster-slave -a (as typed)",
        ),
        ("--cluster create 1 2 3 --cluster-replicas 0", "--cluster create 127.0.0.1:1 127.0.0.1:2 127.0.0.1:3 --cl"),
        ("call localhost 1 SET k 5", "call localhost:1 SET k 5"),
        ("set-timeout localhost 1 5000", "set-timeout localhost:1 5000"),
        ("down 1", "down --port 1"),
    ],
)
def test_a_misplaced_address_is_refused_with_the_next_step(
    line: str, suggestion: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(line.split()) == 1
    assert f": redis-cluster-cli {suggestion}" in capsys.readouterr().err


@pytest.mark.parametrize("line", ["--cluster help", "-a x --cluster check --help", "check -h", "-h check", "-c -v"])
def test_help_and_version_in_the_places_of_redis_cli(line: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(line.split()) == 0
    assert "redis-cluster-cli" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("line", "note"),
    [
        ("create a:1 b:1 -r 1", "-r has no effect on create. Did you mean --replicas?"),
        ("-r 1 -r 2 --cluster create a:1 b:1", "-r has no effect on create. Did you mean --replicas?"),
        ("rebalance a:1 -r 1", "-r has no effect on rebalance."),
        ("reshard a:1 --cluster-replicas 1", "--cluster-replicas has no effect on reshard."),
        ("fix a:1 --cluster-yes", "--cluster-yes has no effect on fix."),
        ("fix a:1 --replace", "--replace has no effect on fix."),
        ("check a:1 --cacert ca.crt", "--cacert has no effect without --tls."),
        ("check a:1 --user ann", "--user has no effect without a password."),
        ("del-node a:1 b --key-by-key", "--key-by-key has no effect without --move-slots."),
        ("watch a:1 --port 80", "--port has no effect without --web."),
        *((f"info a:1 {flag}", f"{flag} has no effect on info.") for flag in ("-c", "-e", "-3", "--raw")),
        *((f"info a:1 {flag} 1", f"{flag} has no effect on info.") for flag in ("-n", "-i", "-d", "-D")),
        ("--cluster create a:1 b:1 --cluster-replicas 1 --cluster-yes", None),
        ("check a:1 --tls --insecure --user ann --askpass", None),
        ("check -u rediss://ann:secret@a --cacert ca.crt --user ann", None),
        ("del-node a:1 b --key-by-key --move-slots", None),
        ("import a:1 --from rediss://b --cacert ca.crt", None),
        ("import a:1 --from redis://b --cacert ca.crt", "--cacert has no effect without --tls."),
        ("up --user ann", None),
    ],
)
def test_an_option_without_effect_gets_a_note(line: str, note: str | None, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("REDISCLI_AUTH", "VALKEYCLI_AUTH"):
        monkeypatch.delenv(name, raising=False)

    assert getattr(parse(line.split())[1], "note", None) == (note and f"Note: {note}")


@pytest.mark.parametrize(
    ("words", "advice"),
    [
        ("failover h:1", "'switchover'"),
        ("NODES h:1", "'status'"),
        ("-c get foo", "redis-cli -c"),
        ("-p 1 set a b", "redis-cli -c"),
    ],
)
def test_a_redis_command_given_to_the_cli_points_to_the_right_one(words: str, advice: str) -> None:
    with pytest.raises(CommandLineError, match=advice):
        parse(words.split())


@pytest.mark.parametrize(
    ("line", "complaint"),
    [
        ("create --replicas 1", "create needs the addresses of the nodes.\nExample: redis-cluster-cli create --rep"),
        ("check", "check needs the address of a node."),
        ("replicate a:1", "replicate needs the master's address or id."),
        ("backup", "backup needs the address of a node and a directory."),
        ("call a:1", "call needs a command."),
        ("config get a:1", "config needs a pattern."),
        ("check a b c", "check has too many arguments."),
        ("reshard a:1 --slots 0-999", "use --ranges 0-999"),
    ],
)
def test_wrong_arguments_are_named(line: str, complaint: str) -> None:
    with pytest.raises(CommandLineError) as error:
        parse(line.split())
    assert complaint in str(error.value)


@pytest.mark.parametrize(
    "line", ["rese", "reshet", "donw", "fixx", "del-nod a:1", "restor", "restore a:1 b --replicas"]
)
def test_typo_gets_no_suggestion_that_deletes_data(line: str) -> None:
    with pytest.raises(CommandLineError) as error:
        parse(line.split())
    assert "Did you mean" not in str(error.value)


@pytest.mark.parametrize("word", ["del", "delete"])
def test_wish_to_delete_gets_no_unrelated_suggestion(word: str) -> None:
    with pytest.raises(CommandLineError) as error:
        parse([word, "a:1"])
    assert "Did you mean" not in str(error.value)


def test_option_y_accepts_the_plan() -> None:
    assert parse(["create", "-y", "a:1"])[1].yes
