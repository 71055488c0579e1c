"""After any operations, a restart from a node's own files gives the same data, users and settings.

Each seed chooses a compatibility mode, a kind of persistence, renamed commands and an included file. It then alternates
random operations with restarts. The server runs in the test's process, with real files and real rewrite children.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator
from pathlib import Path
from random import Random
from typing import Any

import attrs
import pytest
import trio

from cluster.base.compat.table import COMPAT_MODES
from cluster.base.resp.parser import split_inline
from cluster.node.config.directives import TABLE, Flag
from cluster.node.config.value_types import Choice, Switch
from cluster.node.persistence.aof import load_at_start
from tests.node.config.config_support import in_directory
from tests.support.differential.grammar import BEGINNING, Writer
from tests.support.examples import examples
from tests.support.sessions import ServerHarness
from tests.support.waiting import PATIENCE
from tests.support.wire import decode

pytestmark = pytest.mark.slow

__all__ = ["in_directory"]

PERSISTENCE = ("appendonly yes", "appendonly yes\naof-use-rdb-preamble no", "appendonly no")
RENAMED = (
    *("del", "unlink", "set", "multi", "exec", "select", "pexpireat", "flushall", "flushdb", "rpush", "lpop", "sadd"),
    *("srem", "hset", "hmset", "zadd", "xadd", "xclaim", "xgroup", "xtrim", "xsetid", "xdel", "restore", "function"),
    *("json.set", "json.del", "ft.create", "ft.dropindex"),
)
"""Commands that a server writes on its own. Those in NEEDED get another name, and the others may also be disabled."""
NEEDED = ("multi", "exec", "select", "function")
VALUES = {
    "requirepass": ('""', "first", '"a \\"b\\" \\xff"'),
    "masterauth": ('""', "first", "second"),
    "save": ('""', '"900 1"', '"900 1 300 10"'),
    "timeout": ("0", "100", "200"),
    "maxmemory-clients": ("0", "1gb", "90%"),
    "notify-keyspace-events": ('""', "KEA", "KAn", "Egm"),
    "client-output-buffer-limit": ('"normal 0 0 0"', '"normal 1gb 1gb 9"', '"pubsub 1mb 1mb 1"'),
    "latency-tracking-info-percentiles": ('""', '"50 99 99.9"', "1.5"),
    "shutdown-on-sigint": ("default", '"nosave now"'),
    "cluster-announce-ip": ('""', "10.0.0.1"),
    "cluster-token": ("none", "0123456789abcdef"),
    "cluster-crash-timeout": ("-1", "500"),
    "acl-pubsub-default": ("allchannels", "resetchannels"),
    "lazyfree-lazy-expire": ("yes", "no"),
    "hash-max-listpack-entries": ("0", "128"),
    "stream-node-max-entries": ("2", "100"),
}
"""The directives that both the files and CONFIG SET use."""
CHOICES = [
    f"{row.name} {word}"
    for row in TABLE
    if isinstance(row.kind, Switch | Choice)
    and not row.flags & Flag.IMMUTABLE
    and not row.name.startswith(("oom-", "tls-", "append", "maxmemory-policy"))
    for word in row.kind.label.split(", ")
]
RULES = (
    *("on", "off", "nopass", ">one", ">two", "resetpass", "reset", "allkeys", "~a*", "%R~b", "&news", "allchannels"),
    *("+@all", "+@read", "-@dangerous", "+get", "-set", "+config|get", "+select|1", "+@json", "skip-sanitize-payload"),
    *('"(+get ~c)"', '"~it\'s"', "~(a)"),
)
OPERATIONS = (
    *("SELECT 0", "SELECT 0", "SELECT 1", "SWAPDB 0 1", "FLUSHDB", "FLUSHALL", "SPOP {t}i1", "SPOP {t}i2 2"),
    *("XADD {t}x1 * a 1", "XADD {t}x2 MAXLEN ~ 1 * a 1", "XDEL {t}x1 1-1", "XTRIM {t}x1 MAXLEN 0"),
    *("XREADGROUP GROUP g bob STREAMS {t}x1 >", "XGROUP CREATE {t}x3 g $ MKSTREAM", "XAUTOCLAIM {t}x1 g bob 0 0"),
    *("SET gone 1 PXAT 1", "HEXPIRE {t}h1 100000 FIELDS 1 a", "HGETDEL {t}h1 FIELDS 1 b", "VADD v VALUES 2 1 2 a"),
    *("JSON.SET j $ [1,2.5,{}]", "JSON.ARRPOP j", "JSON.NUMINCRBY j $[0] 0.1", "JSON.MERGE j $ null"),
    *("FT.CREATE i SCHEMA a TAG", "FT.ALTER i SCHEMA ADD c NUMERIC", "FT.ALIASADD other i", "FT.DROPINDEX i"),
    *("ACL DELUSER amy", "ACL DELUSER bob", "ACL SETUSER default >more", "ACL SETUSER default -lolwut"),
    *("CONFIG REWRITE", "CONFIG SET appendonly yes", "CONFIG SET appendonly no", "BGREWRITEAOF", "SAVE"),
)


def setting(random: Random) -> str:
    name = random.choice(list(VALUES))
    return f"{name} {random.choice(VALUES[name])}"


def rules(random: Random) -> str:
    return " ".join(random.choices(RULES, k=4))


def write_configuration(random: Random, persistence: str) -> None:
    lines = [persistence, *(setting(random) for _ in range(12))]
    for name in random.sample(RENAMED, random.choice((0, 5, len(RENAMED)))):
        lines.append(f"rename-command {name} " + ('""' if name not in NEEDED and random.random() < 0.2 else f"_{name}"))
    users = ["user amy on >one ~a* +get", "user default on >own ~* &* +@all"][: random.randrange(3)]
    Path("users.acl").touch()
    lines += users or ["aclfile users.acl"] * random.randrange(2)
    random.shuffle(lines)
    if random.random() < 0.7:
        start, end = sorted(random.sample(range(len(lines) + 1), 2))
        Path("included.conf").write_text("\n".join(lines[start:end]))
        lines[start:end] = ["include included.conf"]
    fixed = [f"compatible-with {random.choice(list(COMPAT_MODES))}", "enable-debug-command yes", "logfile log"]
    Path("redis.conf").write_text("\n".join(fixed + lines))


class Node:
    """A started server with one client, which knows the new names of the commands."""

    def __init__(self, bench: ServerHarness) -> None:
        self.server = bench.server
        self._names = dict(self.server.settings.rename_command)
        self._client = bench.connect()
        self.server.sessions.set_authenticated(self._client.session, authenticated=True)

    def ask(self, line: str, *more: bytes) -> Any:
        name, *words = [*(split_inline(line.encode()) or []), *more]
        reply = self._client.ask(self._names.get(name.lower()) or name, *words)
        print(name, *words, reply[:60])
        return decode(reply)

    def operate(self, random: Random) -> None:
        writer = Writer(random)
        match random.choice(("commands", "commands", "operation", "operation", "setting", "user")):
            case "commands":
                requests = [writer.request() for _ in range(random.randint(1, 4))]
                self.ask("MULTI")  # No command blocks in a transaction.
                for request in requests:
                    self.ask("", *request)
                self.ask("EXEC")
            case "operation":
                self.ask(random.choice(OPERATIONS))
            case "setting":
                self.ask(f"CONFIG SET {setting(random)}")
                self.ask(f"CONFIG SET {random.choice(CHOICES)}")
            case "user":
                name = random.choice(("amy", "bob", '"o\'neil"', '""'))
                self.ask(f"ACL SETUSER {name} {rules(random)}")

    async def finish_rewrite(self) -> None:
        with trio.fail_after(PATIENCE):
            while self.server.saving.child_is_active():
                await trio.sleep(0.001)

    async def save(self, random: Random) -> None:
        settings = self.server.settings
        if settings.appendonly and random.random() < 0.5:
            self.ask("BGREWRITEAOF")
        await self.finish_rewrite()
        for command in (
            ["CONFIG REWRITE"] + ["ACL SAVE"] * bool(settings.aclfile) + ["SAVE"] * (not settings.appendonly)
        ):
            assert self.ask(command) == b"OK"

    def state(self) -> dict[str, Any]:
        state = attrs.asdict(self.server.settings)
        del state["user"]
        # As in Redis, a line for the default user adds this flag, which has no effect.
        state["users"] = [line.replace(b" sanitize-payload", b"") for line in self.ask("ACL LIST")]
        state["functions"] = sorted(self.server.scripting.functions.sources())
        state["indexes"] = list(self.server.search.commands()) if self.server.search else []
        for database in (1, 0):
            assert self.ask(f"SELECT {database}") == b"OK"
            for key in self.ask("KEYS *"):
                (digest,) = self.ask("DEBUG DIGEST-VALUE", key)
                state[f"{database} {key}"] = digest, self.ask("PEXPIRETIME", key)
                if self.ask("TYPE", key) == b"stream":
                    state |= stream_fields(f"{database} {key}", self.ask("XINFO STREAM", key, b"FULL", b"COUNT", b"0"))
        assert not self.server.statistics.internal_errors, Path("log").read_text()
        return state


def stream_fields(prefix: str, info: list[Any]) -> dict[str, Any]:
    """Flatten XINFO STREAM FULL, without the memory layout and the consumers' activity times, which no AOF has."""
    fields: dict[str, Any] = {}
    for name, value in zip(info[::2], info[1::2], strict=True):
        if name in (b"groups", b"consumers"):
            for each in value:
                fields |= stream_fields(f"{prefix} {each[1]}", each)
        elif not name.startswith((b"radix-tree", b"seen-time", b"active-time")):
            fields[f"{prefix} {name}"] = value
    return fields


@contextlib.asynccontextmanager
async def started(nursery: trio.Nursery) -> AsyncIterator[Node]:
    with ServerHarness(config_path="redis.conf") as bench:
        server = bench.server
        server.nursery = nursery
        server.aof.directory.load()
        loading = load_at_start(server) if server.settings.appendonly else server.loader.load_at_start()
        assert await loading, Path("log").read_text()
        server.conditions.refresh()
        try:
            yield Node(bench)
        finally:
            if server.settings.appendonly:
                server.aof.stop()


@pytest.mark.scaled
@pytest.mark.parametrize("seed", range(examples(60)))
def test_a_restart_gives_the_same_data_users_and_settings(in_directory: Path, seed: int) -> None:
    random = Random(seed)
    write_configuration(random, PERSISTENCE[seed % len(PERSISTENCE)])

    async def restart_twice() -> list[tuple[str, Any, Any]]:
        before: dict[str, Any] = {}
        async with trio.open_nursery() as nursery:
            for is_last in (False, False, True):
                async with started(nursery) as node:
                    after = node.state() if before else {}
                    pairs = [(name, before.get(name), after.get(name)) for name in before | after]
                    if (differences := [pair for pair in pairs if pair[1] != pair[2]]) or is_last:
                        break
                    for request in BEGINNING:
                        node.ask("", *request)
                    for _ in range(60):
                        node.operate(random)
                        await node.finish_rewrite()
                    await node.save(random)
                    before = node.state()
        return differences

    differences = trio.run(restart_twice)
    assert not differences, str(differences)


def test_a_rewrite_as_commands_keeps_pending_ids_of_deleted_entries(in_directory: Path) -> None:
    Path("redis.conf").write_text(f"{PERSISTENCE[1]}\nenable-debug-command yes\nlogfile log")

    async def restart() -> None:
        async with trio.open_nursery() as nursery:
            async with started(nursery) as node:
                for number in range(1, 5):
                    node.ask(f"XADD s {number} a 1")
                for line in ("XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >", "XDEL s 1 3", "BGREWRITEAOF"):
                    node.ask(line)
                await node.finish_rewrite()
                before = node.state()
            async with started(nursery) as node:
                assert node.state() == before and node.ask("XPENDING s g")[0] == 4

    trio.run(restart)
