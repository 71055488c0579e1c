"""Tests of adding a command of a later Redis version. This needs only a handler with its declaration."""

from __future__ import annotations

import re

import pytest

from cluster.base.compat.table import REDIS_7_0, REDIS_8_0, VALKEY_9_1
from cluster.base.resp.encode import array, integer
from cluster.store.keyspace.hashes import HashValue
from cluster.store.sessions import registry
from cluster.store.sessions.key_positions import keys_of
from cluster.store.sessions.metadata import Metadata, key_range
from cluster.store.sessions.registry import command, load_command_table, read_records
from cluster.store.sessions.session import Session
from tests.support.added_commands import added_commands
from tests.support.servers import REPOSITORY
from tests.support.sessions import HarnessClient, ServerHarness

_DOCS = {
    "summary": "Return when the fields of a hash expire",
    "since": "7.4.0",
    "group": "hash",
    "complexity": "O(N)",
    "arguments": [{"name": "key", "type": "key", "key_spec_index": 0}],
}


@pytest.fixture(autouse=True)
def _declared(monkeypatch: pytest.MonkeyPatch) -> None:
    """Declare a read command, a write command and a subcommand."""
    monkeypatch.setattr(registry, "_declarations", dict(registry._declarations))

    of_fields = Metadata(-5, "readonly fast", "hash", keys=[key_range("RO", "access")], docs=_DOCS)

    @command("hfieldtime", metadata=of_fields)
    def hfieldtime(client: Session, argv: list[bytes]) -> bytes:
        fields = client.db.lookup_for_read(argv[1])
        assert isinstance(fields, HashValue)
        return array([integer(-2 if fields.get(field) is None else -1) for field in argv[4:]])

    counted = key_range("RW", "delete")
    counted["find_keys"] = {"type": "keynum", "spec": {"keynumidx": 0, "firstkey": 1, "keystep": 1}}

    @command("mdelete", metadata=Metadata(-3, "write", "keyspace", keys=[counted]))
    def mdelete(client: Session, argv: list[bytes]) -> bytes:
        return integer(sum(client.db.delete(key) for key in argv[2:]))

    @command("client|shrug", metadata=Metadata(2, "noscript", "connection"))
    def client_shrug(client: Session, argv: list[bytes]) -> bytes:
        return integer(0)


@pytest.fixture
def client(bench: ServerHarness) -> HarnessClient:
    client = bench.connect()
    client.ask("HSET", "h", "a", "1")
    return client


def test_it_runs_on_every_path(bench: ServerHarness, client: HarnessClient) -> None:
    request = ("HFIELDTIME", "h", "FIELDS", "2", "a", "b")
    expected = b"*2\r\n:-1\r\n:-2\r\n"
    row = bench.server.commands.by_name[b"hfieldtime"]
    assert row.is_quick and row.single_key
    assert client.ask(*request) == client.ask(*(word.lower() for word in request)) == expected
    assert client.pipeline(("MULTI",), request, ("EXEC",)).endswith(b"*1\r\n" + expected)
    script = "return redis.call('hfieldtime', KEYS[1], 'FIELDS', 2, 'a', 'b')"
    assert client.ask("EVAL", script, "1", "h") == expected
    assert client.ask("CLIENT", "SHRUG") == b":0\r\n"
    assert client.ask("HFIELDTIME", "h").startswith(b"-ERR wrong number of arguments for 'hfieldtime'")


def test_command_tells_of_it(client: HarnessClient) -> None:
    info = client.ask("COMMAND", "INFO", "hfieldtime")
    assert b"hfieldtime\r\n:-5\r\n*2\r\n+readonly\r\n+fast\r\n:1\r\n:1\r\n:1\r\n" in info
    assert b"+@read\r\n+@hash\r\n+@fast\r\n" in info
    assert b"movablekeys" in client.ask("COMMAND", "INFO", "mdelete")
    assert b"client|shrug" in client.ask("COMMAND", "INFO", "client")
    assert b"Return when the fields of a hash expire" in client.ask("COMMAND", "DOCS", "hfieldtime")
    assert b"hfieldtime" in client.ask("COMMAND", "LIST", "FILTERBY", "ACLCAT", "hash")


@pytest.mark.parametrize(
    ("compat_mode", "backported"),
    [(REDIS_7_0, {b"hexpire", b"msetex"}), (REDIS_8_0, {b"msetex"}), (VALKEY_9_1, set())],
)
def test_its_declaration_exempts_it_from_comparisons(compat_mode: str, backported: set[bytes]) -> None:
    added = added_commands(compat_mode)
    assert {b"hfieldtime", b"mdelete", b"client|shrug"} <= added
    assert added & {b"get", b"client", b"hexpire", b"msetex"} == backported


def test_its_keys_are_found(bench: ServerHarness, client: HarnessClient) -> None:
    assert client.ask("COMMAND", "GETKEYS", "hfieldtime", "h", "FIELDS", "1", "a") == b"*1\r\n$1\r\nh\r\n"
    assert client.ask("COMMAND", "GETKEYS", "mdelete", "2", "a", "b") == b"*2\r\n$1\r\na\r\n$1\r\nb\r\n"
    table = bench.server.commands.by_name
    assert keys_of(table[b"hfieldtime"], [b"hfieldtime", b"h", b"FIELDS", b"1", b"a"]) == [b"h"]
    assert keys_of(table[b"mdelete"], [b"mdelete", b"2", b"a", b"b"]) == [b"a", b"b"]


def test_rules_name_it_and_its_categories(client: HarnessClient) -> None:
    assert b"hfieldtime" in client.ask("ACL", "CAT", "hash")
    assert client.ask("ACL", "SETUSER", "u", "on", "~h*", "+@hash", "-hfieldtime", "+client|shrug") == b"+OK\r\n"
    refused = b"has no permissions to run the 'hfieldtime' command"
    assert refused in client.ask("ACL", "DRYRUN", "u", "hfieldtime", "h", "FIELDS", "1", "a")
    client.ask("ACL", "SETUSER", "u", "+hfieldtime")
    assert client.ask("ACL", "DRYRUN", "u", "hfieldtime", "h", "FIELDS", "1", "a") == b"+OK\r\n"
    assert b"no permissions" in client.ask("ACL", "DRYRUN", "u", "hfieldtime", "x", "FIELDS", "1", "a")


def test_the_start_fails_for_what_nobody_could_call(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(registry, "_declarations", dict(registry._declarations))
    command("nosuch")(lambda client, argv: b"")
    with pytest.raises(RuntimeError, match="without metadata: \\['nosuch'\\]"):
        load_command_table(REDIS_7_0)


def test_metadata_becomes_the_record_that_redis_would_give() -> None:
    """The declarations reproduce the recorded metadata of all commands."""
    for record in read_records(REDIS_7_0):
        for name, arity, flags, *_range, categories, tips, specs, _subcommands in (record, *record[9]):
            given = [flag for flag in flags if flag != "movablekeys"]
            implied = set() if "module" in flags else {"fast", "slow", *flags, "read" if "readonly" in flags else ""}
            named = " ".join(category[1:] for category in categories if category[1:] not in implied)
            made = Metadata(arity, " ".join(given), named, keys=specs, tips=tips).record(name)
            made[9] = record[9] if name == record[0] else []
            expected = record if name == record[0] else next(each for each in record[9] if each[0] == name)
            assert made[:1] + made[3:] == expected[:1] + expected[3:]
            assert sorted(made[2]) == sorted(expected[2])


def test_every_module_with_handlers_is_loaded() -> None:
    """A node answers "unknown command" for the handlers of a module that the table does not import."""
    declaring = {
        ".".join(path.relative_to(REPOSITORY).with_suffix("").parts)
        for path in (REPOSITORY / "cluster" / "commands").rglob("*.py")
        if re.search(r"^\s*@?command\(", path.read_text(), re.MULTILINE)
    }

    lists = "".join(path.read_text() for path in (REPOSITORY / "cluster" / "commands").rglob("handlers.py"))
    assert declaring == set(re.findall(r"^import (\S+)", lists, re.MULTILINE)), "correct handlers.py"
