"""Every kind of work in progress, combined with every way to replace a master.

Each piece of work is a generator with three phases: it starts, it is released once the role change has begun, and it
checks its outcome when the shard has converged. All of CONCURRENT runs in every case, together with one row of
EXCLUSIVE. Afterwards, the nodes of the shard must have the same data.
"""

from __future__ import annotations

import signal
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from typing import Any

import attrs
import pytest

from tests.support.clusters import NOT_YET, ClusterFixture, key_slot
from tests.support.durable import DurableCluster
from tests.support.plain_shard import PlainShard
from tests.support.sentinels import LONG_DOWN_AFTER, NAME, SentinelGroup
from tests.support.servers import OurNode, Server
from tests.support.waiting import eventually
from tests.support.wire import Argument, RawConnection, ReplyError, encode

pytestmark = pytest.mark.slow

Phases = Iterator[None]
CLOSED = "closed"
MOVING_SLOT = key_slot(b"f")  # The first of three masters has this slot, and that of the tag {b}.
SPIN = " while redis.call('PUBSUB', 'NUMPAT') > 0 do end "  # Runs until the only pattern subscriber leaves.
WRITE = " redis.call('SET', '{b}script', 'new') "
DOCUMENTS = 3000


@attrs.frozen
class Change:
    """A way to replace a master. ``begin`` must return even if the master is busy."""

    begin: Callable[[Shard], object]
    finish: Callable[[Shard], object] = lambda _shard: None
    mode: str = "cluster"
    is_lossless: bool = False
    exits: bool = False
    is_automatic: bool = False


class Shard:
    """A master, ``old``, and the replica that replaces it, ``new``."""

    def __init__(
        self, stack: ExitStack, change: Change, *, needs_target: bool, failover_timeout_ms: int = 30_000
    ) -> None:
        self.stack, self.change = stack, change
        settings: dict[str, Any] = {"busy_reply_threshold": 10, "shutdown_timeout": 60}
        self.nodes: list[Server]
        if change.mode == "standalone":
            self.nodes = [stack.enter_context(OurNode(**settings)) for _ in range(2)]
            self.nodes[1].call("REPLICAOF", "127.0.0.1", self.nodes[0].port)
        elif change.mode == "sentinel":
            group = SentinelGroup(
                sentinels=["ours"],
                nodes=["ours"] * 2,
                quorum=1,
                node_directives=settings,
                sentinel_lines=[LONG_DOWN_AFTER],
            )
            self.group, self.nodes = stack.enter_context(group), group.nodes
        else:
            masters = 3 if change.is_automatic and change.mode == "cluster" else 2 if needs_target else 1
            settings |= {"cluster_manual_failover_timeout": failover_timeout_ms, "failover_behavior": "hashslot"}
            kind, replicas = (DurableCluster, 2) if change.mode == "durable" else (ClusterFixture, 1)
            cluster = PlainShard(**settings) if change.mode == "plain" else kind(masters, replicas, **settings)
            self.cluster = stack.enter_context(cluster).prevent_failovers()
            self.nodes = self.cluster.nodes[::masters]
        self.old, self.new = self.nodes[:2]

    def send(self, *request: Argument, to: Server | None = None) -> RawConnection:
        """Send a request as an application does, or to the main port of the node ``to``."""
        if to is None and self.change.mode == "plain":
            assert isinstance(self.cluster, PlainShard)
            client = self.stack.enter_context(self.cluster.plain(self.old))
        else:
            client = self.stack.enter_context((to or self.old).raw())
        client.send(*request)
        return client

    def connect(self, *request: Argument, to: Server | None = None) -> RawConnection:
        client = self.send(*request, to=to)
        assert not isinstance(reply := client.reply(), ReplyError), reply
        return client

    def block(self, *request: Argument, after: tuple[Argument, ...] = ("PING",)) -> RawConnection:
        client = self.connect(*after)
        client_id = client.call("CLIENT", "ID")
        client.send(*request)
        eventually(lambda: b"b" in self.old.call("CLIENT", "LIST", "ID", client_id).split(b"flags=")[1].split()[0])
        return client

    def wait_for_log(self, text: str, nodes: list[Server]) -> None:
        eventually(lambda: any(text in node.log_text() for node in nodes), message=text)

    def wait_for_same_data(self) -> None:
        nodes = [node for node in self.nodes if node.running]
        eventually(lambda: sum(node.info().get("master_link_status") != "up" for node in nodes) == 1, ignore=NOT_YET)
        eventually(lambda: len({node.call("DEBUG", "DIGEST") for node in nodes}) == 1, ignore=NOT_YET)

    def converge(self) -> None:
        if self.change.exits and self.old.running:
            assert self.old.wait_exit() == 0
        self.new = eventually(
            lambda: [node for node in self.nodes[1:] if node.info()["role"] == "master"], ignore=NOT_YET
        )[0]
        eventually(lambda: self.new.call("SET", "{b}watched", "changed"), ignore=NOT_YET)
        self.wait_for_same_data()
        if self.change.is_automatic and self.old.running:  # It can be in sync before it has heard from other shards.
            eventually(lambda: self.old.cluster_info()["cluster_state"] == "ok", ignore=NOT_YET)
            eventually(lambda: self.cluster.view_of(self.old, on=self.new).connected, ignore=NOT_YET)  # For PUBLISH.

    def expect(self, found: object, *allowed: object) -> None:
        """Check an outcome. Clients of a plain port never get an error, only a closed connection.

        A connection may also close if the process ends, a durable shard cannot commit the reply, or Sentinel kills it.
        """
        if found == CLOSED:
            assert self.change.exits or self.change.mode in ("durable", "plain", "sentinel")
        else:
            assert found in allowed
            assert self.change.mode != "plain" or not isinstance(found, str)


def outcome(client: RawConnection, *request: Argument) -> Any:
    """Return the next reply, the code of an error, or CLOSED."""
    try:
        reply = client.ask(*request) if request else client.reply()
    except ConnectionError:
        return CLOSED
    return str(reply).split()[0] if isinstance(reply, ReplyError) else reply


# Role changes ---------------------------------------------------------------------------------------------------------


def manual_failover(shard: Shard) -> None:
    shard.new.call("CLUSTER", "FAILOVER")
    shard.wait_for_log("Manual failover requested", [shard.old])


def forced_failover(option: str, shard: Shard) -> None:
    shard.new.call("CLUSTER", "FAILOVER", option)
    eventually(lambda: shard.cluster.is_master(shard.new))
    if shard.change.mode == "cluster":
        shard.wait_for_log("Reconfiguring myself as a replica", [shard.old])


def wait_for_election(shard: Shard) -> None:
    with shard.cluster.detecting_failures():
        eventually(lambda: any(map(shard.cluster.is_master, shard.nodes[1:])), ignore=NOT_YET)
    if shard.old.running:
        shard.old.resume()


def terminate(shard: Shard) -> None:
    shard.old.signal(signal.SIGTERM)


def follow_new_master(shard: Shard) -> None:
    eventually(lambda: shard.old.call("REPLICAOF", "127.0.0.1", shard.new.port), ignore=NOT_YET)


def coordinated_failover(shard: Shard) -> None:
    eventually(lambda: shard.old.call("FAILOVER"), ignore=NOT_YET)


def sentinel_failover(shard: Shard) -> None:
    """Return when the master has begun to hand over, or the Sentinel has replaced it because it is busy."""
    eventually(lambda: shard.group.sentinels[0].call("SENTINEL", "FAILOVER", NAME), ignore=NOT_YET)
    eventually(lambda: "FAILOVER requested" in shard.old.log_text() or shard.group.current_master() is shard.new)


CHANGES = {
    "manual": Change(manual_failover, is_lossless=True),
    "force": Change(partial(forced_failover, "FORCE")),
    "shutdown": Change(terminate, is_lossless=True, exits=True),
    "crash": Change(lambda shard: shard.old.kill9(), wait_for_election, exits=True, is_automatic=True),
    "hang": Change(lambda shard: shard.old.pause(), wait_for_election, is_automatic=True),
}
CHANGES |= {
    f"{mode}_{name}": attrs.evolve(change, mode=mode)
    for mode in ("durable", "plain")
    for name, change in CHANGES.items()
}
CHANGES |= {
    "takeover": Change(partial(forced_failover, "TAKEOVER")),
    "sentinel": Change(sentinel_failover, lambda shard: shard.group.await_new_master(shard.old), "sentinel"),
    # A busy master refuses these two commands, so it gets them when the work has been released.
    "replicaof": Change(lambda shard: shard.new.call("REPLICAOF", "NO", "ONE"), follow_new_master, "standalone"),
    "coordinated": Change(lambda _shard: None, coordinated_failover, "standalone", is_lossless=True),
}
UNANNOUNCED = (CHANGES["hang"], CHANGES["replicaof"], CHANGES["sentinel"])
"""The master can acknowledge a write before it knows of its successor, so asynchronous replication may lose it."""


# Work in progress -----------------------------------------------------------------------------------------------------


def open_transaction(shard: Shard) -> Phases:
    client = shard.connect("MULTI")
    client.call("SET", "{b}queued", 1)
    yield
    yield
    shard.expect(outcome(client, "EXEC"), "MOVED", "EXECABORT")
    assert shard.new.call("GET", "{b}queued") is None


def watched_key(shard: Shard) -> Phases:
    client = shard.connect("WATCH", "{b}watched")
    client.call("MULTI")
    yield
    yield
    shard.expect(outcome(client, "EXEC"), None)


def blocked_writers(shard: Shard) -> Phases:
    shard.old.call("XGROUP", "CREATE", "{b}jobs", "g", "$", "MKSTREAM")
    lines = ("BLPOP {b}list 0", "BZPOPMIN {b}zset 0", "XREADGROUP GROUP g c BLOCK 0 STREAMS {b}jobs >")
    clients = [shard.block(*line.split()) for line in lines]
    yield
    yield
    allowed = ["UNBLOCKED" if shard.change.mode in ("standalone", "sentinel") else "MOVED"]
    for client in clients:
        shard.expect(outcome(client), *allowed, *["CLUSTERDOWN"] * shard.change.is_automatic)


def blocked_reader(shard: Shard) -> Phases:
    is_readonly = shard.change.mode in ("cluster", "durable")  # Redis 7.0 has READONLY only in cluster mode.
    client = shard.block("XREAD", "BLOCK", 0, "STREAMS", "{b}log", "$", after=("READONLY" if is_readonly else "PING",))
    yield
    yield
    shard.new.call("XADD", "{b}log", "1-1", "f", "v")
    expected = [[b"{b}log", [[b"1-1", [b"f", b"v"]]]]] if is_readonly else "UNBLOCKED"
    shard.expect(outcome(client), expected, *["CLUSTERDOWN"] * shard.change.is_automatic)


def wait_for_replicas(shard: Shard) -> Phases:
    client = shard.block("WAIT", 9, 0, after=("SET", "{b}watched", "old"))
    yield
    yield
    shard.expect(outcome(client), "UNBLOCKED")


def subscriber(shard: Shard) -> Phases:
    client = shard.connect("SUBSCRIBE", "news")
    yield
    yield
    shard.new.call("PUBLISH", "news", "hello")
    shard.expect(outcome(client), [b"message", b"news", b"hello"])


def busy(requests: list[tuple[Argument, ...]], shard: Shard, *, writes_late: bool = False) -> Phases:
    library = f"#!lua name=l\nredis.register_function('f', function() {WRITE}{SPIN} end)"
    eventually(lambda: shard.old.call("FUNCTION", "LOAD", "REPLACE", library), ignore=NOT_YET)
    brake, client = shard.connect("PSUBSCRIBE", "x", to=shard.old), shard.connect("PING")
    for request in requests[:-1]:
        client.call(*request)
    client.send(*requests[-1])
    shard.wait_for_log("Slow script detected", [shard.old])
    yield
    brake.close()
    yield
    reply, change = outcome(client), shard.change
    has_succeeded, is_stored = not isinstance(reply, str), shard.new.call("GET", "{b}script") == b"new"
    assert is_stored or not has_succeeded or change in UNANNOUNCED
    if change.is_lossless:
        assert has_succeeded or (writes_late and not is_stored)
        if not has_succeeded:
            assert reply == (CLOSED if change.mode == "plain" else "TRYAGAIN")


def read_only_script(shard: Shard) -> Phases:
    brake = shard.connect("PSUBSCRIBE", "x", to=shard.old)
    client = shard.send("EVAL_RO", SPIN + "return 1", 0)
    shard.wait_for_log("Slow script detected", [shard.old])
    yield
    if shard.change == CHANGES["manual"]:  # A durable master does not vote during a script.
        eventually(lambda: shard.cluster.is_master(shard.new))  # The failover need not wait for this script.
    brake.close()
    yield
    shard.expect(outcome(client), 1)


def write_behind_script(shard: Shard) -> Phases:
    brake, client = shard.connect("PSUBSCRIBE", "x", to=shard.old), shard.connect("PING")
    client.sendall(encode("EVAL_RO", SPIN, 0) + encode("SET", "{b}behind", 1) * 3)
    shard.wait_for_log("Slow script detected", [shard.old])
    yield
    brake.close()
    yield
    replies = [outcome(client) for _ in range(4)]
    assert b"OK" not in replies or shard.new.call("GET", "{b}behind") or shard.change in UNANNOUNCED


def open_slot(shard: Shard) -> Phases:
    cluster, target = shard.cluster, shard.cluster.nodes[1]
    shard.old.call("MSET", "{f}moved", 1, "{f}left", 2)
    target.call("CLUSTER", "SETSLOT", MOVING_SLOT, "IMPORTING", cluster.node_id(shard.old))
    shard.old.call("CLUSTER", "SETSLOT", MOVING_SLOT, "MIGRATING", cluster.node_id(target))
    shard.old.call("MIGRATE", "127.0.0.1", target.port, "{f}moved", 0, 60_000)
    shard.wait_for_same_data()
    yield
    yield
    assert outcome(shard.send("GET", "{f}moved", to=shard.new)) == "ASK"
    assert shard.new.call("GET", "{f}left") == b"2"


def queries(shard: Shard) -> Phases:
    shard.old.call("FT.CREATE", "i", "PREFIX", 1, "{b}doc", "SCHEMA", "n", "NUMERIC")
    shard.old.call("EVAL", f"for i = 1, {DOCUMENTS} do redis.call('HSET', KEYS[1] .. i, 'n', 1) end", 1, "{b}doc")
    shard.wait_for_same_data()
    query = "FT.AGGREGATE i * TIMEOUT 0 LOAD 1 @n " + "APPLY @n*1 AS n " * 20 + "GROUPBY 0 REDUCE SUM 1 @n AS sum"
    clients = [shard.connect("PING") for _ in range(6)]
    for client in clients:
        client.send(*query.split())
    eventually(lambda: shard.old.call("CLIENT", "LIST").lower().count(b"cmd=ft.aggregate") == len(clients))
    yield
    yield
    result = [1, [b"sum", b"%d" % DOCUMENTS]]
    for client in clients:
        if shard.change.is_lossless and shard.change.mode != "plain":
            assert client.reply() == result
        else:
            shard.expect(outcome(client), result, "LOADING", "CLUSTERDOWN")


def child_process(command: str, shard: Shard) -> Phases:
    shard.old.call("CONFIG", "SET", "rdb-key-save-delay", 1_000_000)
    eventually(lambda: shard.old.call(command), ignore=NOT_YET)
    shard.old.call("CONFIG", "SET", "rdb-key-save-delay", 0)
    yield
    yield
    if shard.old.running:
        eventually(
            lambda: shard.old.info()["aof_rewrite_in_progress"] == "0" and shard.old.call("SAVE"), ignore=NOT_YET
        )


def paused_writer(shard: Shard) -> Phases:
    client = shard.block("SET", "{b}paused", 1, after=("CLIENT", "PAUSE", 600_000, "WRITE"))
    yield
    yield
    shard.expect(outcome(client), "MOVED", "READONLY", *["CLUSTERDOWN"] * shard.change.is_automatic)
    assert shard.new.call("GET", "{b}paused") is None


def atomic_migration(shard: Shard) -> Phases:
    cluster = shard.cluster
    shard.old.call("SET", "f", "moving")
    shard.wait_for_same_data()
    shard.old.call("CONFIG", "SET", "rdb-key-save-delay", 1_000_000)
    target_id = cluster.node_id(cluster.nodes[1])
    shard.old.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", MOVING_SLOT, MOVING_SLOT, "NODE", target_id)
    yield
    yield
    assert eventually(lambda: [cluster.master_of(MOVING_SLOT).call("GET", "f")], ignore=NOT_YET) == [b"moving"]


def migrate(shard: Shard) -> Phases:
    target = shard.stack.enter_context(OurNode())
    shard.old.call("SET", "f", "moving")
    shard.wait_for_same_data()
    target.pause()
    client = shard.block("MIGRATE", "127.0.0.1", target.port, "f", 0, 60_000)
    yield
    if shard.change is CHANGES["coordinated"]:  # FAILOVER must wait for the MIGRATE, so it times out.
        eventually(lambda: shard.old.call("FAILOVER", "TIMEOUT", 200), ignore=NOT_YET)
        shard.wait_for_log("Replica never caught up before timeout", [shard.old])
    target.resume()
    yield
    reply, places = outcome(client), [node for node in (shard.new, target) if node.call("GET", "f")]
    assert places
    if shard.change.is_lossless:
        assert (reply, places) == (b"OK", [target])
    elif shard.change is CHANGES["sentinel"]:  # The handover has waited for the MIGRATE.
        shard.expect(reply, b"OK")
        assert places == [target]


CONCURRENT = (wait_for_replicas, open_transaction, watched_key, blocked_writers, blocked_reader, subscriber)
EXCLUSIVE: dict[str, Callable[[Shard], Phases]] = {
    "script": partial(busy, [("EVAL", WRITE + SPIN, 0)]),
    "late_write": partial(busy, [("EVAL", SPIN + WRITE, 0)], writes_late=True),
    "function": partial(busy, [("FCALL", "f", 0)]),
    "exec": partial(busy, [("MULTI",), ("EVAL", SPIN, 0), ("PUBLISH", "c", 1), ("EVAL", WRITE, 0), ("EXEC",)]),
    "read_only": read_only_script,
    "pipeline": write_behind_script,
    "queries": queries,
    "bgsave": partial(child_process, "BGSAVE"),
    "aof_rewrite": partial(child_process, "BGREWRITEAOF"),
    "paused": paused_writer,
    "atomic_migration": atomic_migration,
    "migrate": migrate,
    "open_slot": open_slot,
}
SLOT_MIGRATIONS = {"atomic_migration": ("cluster", "durable"), "open_slot": ("cluster",)}
"""The work that needs a second shard, with the modes that support it."""
IN_CI = {
    ("late_write", "plain_manual"),
    ("script", "manual"),
    ("late_write", "manual"),
    ("exec", "takeover"),
    ("queries", "shutdown"),
}
CASES = [
    pytest.param(work, name, marks=() if (work, name) in IN_CI else pytest.mark.release)
    for work in EXCLUSIVE
    for name, change in CHANGES.items()
    if work not in SLOT_MIGRATIONS or change.mode in SLOT_MIGRATIONS[work]
    if (work, name) != ("paused", "sentinel")  # As in Redis, Sentinel cannot demote a paused master.
]


@pytest.mark.parametrize(("work", "change"), CASES)
def test_work_in_progress(work: str, change: str) -> None:
    with ExitStack() as stack:
        shard = Shard(stack, CHANGES[change], needs_target=work in SLOT_MIGRATIONS)
        running = [start(shard) for start in (*CONCURRENT, EXCLUSIVE[work])]
        for phases in running[:-1]:
            next(phases)
        shard.wait_for_same_data()
        next(running[-1])

        shard.change.begin(shard)
        for phases in running:
            next(phases)
        shard.change.finish(shard)
        if not shard.change.exits:
            eventually(lambda: shard.old.info()["role"] == "slave", ignore=NOT_YET)
            eventually(lambda: shard.old.call("CLIENT", "UNPAUSE"))  # A paused replica applies no writes.
        shard.converge()

        for phases in running:
            next(phases, None)
        shard.wait_for_same_data()
        assert not [node for node in shard.nodes if "Traceback" in node.log_text()]


@pytest.mark.ci
def test_sentinel_failover_aborts_during_a_long_migrate_and_loses_no_write() -> None:
    """Redis promotes the replica, which then keeps the migrated key and lacks the old master's later writes."""
    with ExitStack() as stack:
        shard = Shard(stack, CHANGES["sentinel"], needs_target=False)
        sentinel, target = shard.group.sentinels[0], stack.enter_context(OurNode())
        sentinel.call("SENTINEL", "SET", NAME, "failover-timeout", 1000)  # It limits the pause of writes.
        shard.old.call("SET", "f", "moving")
        shard.wait_for_same_data()
        target.pause()
        mover = shard.block("MIGRATE", "127.0.0.1", target.port, "f", 0, 60_000)

        sentinel_failover(shard)
        assert shard.group.current_master() is shard.old
        writer = shard.send("SET", "during", 1)
        shard.wait_for_log("-failover-abort-", [sentinel])
        target.resume()

        assert (mover.reply(), writer.reply()) == (b"OK", b"OK")
        shard.wait_for_same_data()
        assert shard.group.current_master() is shard.old
        assert [shard.group.role(node) for node in shard.nodes] == ["master", "slave"]
        assert shard.new.call("MGET", "during", "f") == [b"1", None]
        assert target.call("GET", "f") == b"moving"


@pytest.mark.release
def test_a_replica_takes_over_during_its_own_busy_script() -> None:
    with ExitStack() as stack:
        shard = Shard(stack, CHANGES["shutdown"], needs_target=False)
        shard.old.call("CONFIG", "SET", "repl-ping-replica-period", 3600)  # A busy replica cannot catch up.
        shard.old.call("SET", "k", 1)
        shard.cluster.wait_in_sync()
        brake = shard.connect("PSUBSCRIBE", "x", to=shard.new)
        caller = shard.send("EVAL_RO", SPIN + "return 1", 0, to=shard.new)
        shard.wait_for_log("Slow script detected", [shard.new])
        terminate(shard)
        shard.wait_for_log("Failover election won", [shard.new])
        brake.close()
        assert caller.reply() == 1
        shard.converge()
        assert shard.new.call("INCR", "k") == 2


@pytest.mark.release
def test_a_refused_script_cannot_write_after_the_failover_times_out() -> None:
    with ExitStack() as stack:
        shard = Shard(stack, CHANGES["manual"], needs_target=False, failover_timeout_ms=1000)
        shard.new.call("CLIENT", "PAUSE", 600_000, "WRITE")
        shard.old.call("SET", "k", 1)  # The paused replica cannot catch up.
        brake = shard.connect("PSUBSCRIBE", "x")
        outlast_pause = "local stop = redis.call('TIME')[1] + 4 while redis.call('TIME')[1] + 0 < stop do end"
        caller = shard.send("EVAL", f"{SPIN} redis.pcall('SET', '{{b}}first', 1) {outlast_pause} {WRITE}", 0)
        shard.wait_for_log("Slow script detected", [shard.old])
        manual_failover(shard)
        brake.close()
        reply = outcome(caller)
        assert (reply, shard.old.call("EXISTS", "{b}first", "{b}script")) in (("TRYAGAIN", 0), (None, 2))


@pytest.mark.release
@pytest.mark.parametrize("scripts", [("return", SPIN, "return"), (WRITE, SPIN)], ids=["reads", "writes"])
def test_a_transaction_of_scripts_loses_writes_only_if_one_has_written(scripts: tuple[str, ...]) -> None:
    with ExitStack() as stack:
        shard = Shard(stack, CHANGES["manual"], needs_target=False)
        brake, caller = shard.connect("PSUBSCRIBE", "x"), shard.connect("MULTI")
        for script in scripts:
            caller.call("EVAL", script, 0)
        caller.send("EXEC")
        shard.wait_for_log("Slow script detected", [shard.old])
        if WRITE in scripts:
            forced_failover("TAKEOVER", shard)
            shard.wait_for_log("whose writes will be lost", [shard.old])
        else:
            manual_failover(shard)
            eventually(lambda: shard.cluster.is_master(shard.new))
        brake.close()
        assert outcome(caller) == (CLOSED if WRITE in scripts else [None] * 3)


def test_shutdown_nosave_overrides_a_shutdown_that_a_script_holds_up() -> None:
    with ExitStack() as stack:
        shard = Shard(stack, CHANGES["replicaof"], needs_target=False)
        shard.wait_for_same_data()
        shard.new.pause()
        shard.block("SHUTDOWN", after=("SET", "k", 1))
        shard.send("EVAL_RO", "while true do end", 0)
        shard.wait_for_log("Slow script detected", [shard.old])
        shard.send("SHUTDOWN", "NOSAVE")
        assert shard.old.wait_exit() == 0


def test_a_reader_gets_an_entry_that_arrives_in_a_full_sync() -> None:
    with ExitStack() as stack:
        shard = Shard(stack, CHANGES["takeover"], needs_target=False)
        reader = shard.block("XREAD", "BLOCK", 0, "STREAMS", "{b}log", "$", after=("READONLY",))
        brake = shard.connect("PSUBSCRIBE", "x")
        caller = shard.send("EVAL", WRITE + SPIN, 0)
        shard.wait_for_log("Slow script detected", [shard.old])
        shard.change.begin(shard)
        assert outcome(caller) == CLOSED
        eventually(lambda: shard.new.call("XADD", "{b}log", "1-1", "f", "v"), ignore=NOT_YET)
        brake.close()
        assert reader.reply() == [[b"{b}log", [[b"1-1", [b"f", b"v"]]]]]
        eventually(lambda: "lost_writes" in str(shard.old.info("replication")))


@pytest.mark.parametrize("change", ["manual", pytest.param("durable_manual", marks=pytest.mark.release), "replicaof"])
def test_shutdown_nosave_ends_a_busy_transaction_and_replicates_none_of_it(change: str) -> None:
    with ExitStack() as stack:
        shard = Shard(stack, CHANGES[change], needs_target=False)
        shard.wait_for_same_data()
        caller = shard.connect("MULTI")
        caller.call("EVAL", WRITE + "while true do end", 0)
        caller.call("SET", "{b}later", 1)
        caller.send("EXEC")
        shard.wait_for_log("Slow script detected", [shard.old])
        terminate(shard)
        shard.send("SHUTDOWN", "NOSAVE")
        assert shard.old.wait_exit() == 0
        assert outcome(caller) == CLOSED
        shard.wait_for_log("Connection with master lost", [shard.new])
        assert shard.new.call("DBSIZE") == 0
