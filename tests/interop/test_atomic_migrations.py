"""Slots move as a whole between our nodes, to Valkey 9.1 and back, and their data stays equal."""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Iterator
from typing import Any

import pytest

from tests.support.certificates import shared_certificates
from tests.support.clusters import ClusterFixture
from tests.support.every_type import FAR_MS, Command, every_type, held, run
from tests.support.servers import Kind, Server, make_server
from tests.support.waiting import eventually
from tests.support.wire import RawConnection, ReplyError

LIKE_VALKEY: dict[str, Any] = {"compatible_with": "valkey-9.1"}
LAST_SLOT = 16383
EXPIRING_FIELDS: list[Command] = [
    ("HSET", "fields", *itertools.chain.from_iterable((f"f{number}", number) for number in range(700))),
    *(("HPEXPIREAT", "fields", FAR_MS + number // 100, "FIELDS", 1, f"f{number}") for number in range(0, 700, 2)),
]
_GROUPED = ("pending:trimmed", "pending:holed")
DELETED_BUT_PENDING: list[Command] = [
    *(("XADD", key, f"{number}-1", "a", number) for key in _GROUPED for number in range(1, 6)),
    *(("XGROUP", "CREATE", key, "group", "0") for key in _GROUPED),
    *(("XREADGROUP", "GROUP", "group", "reader", "STREAMS", key, ">") for key in _GROUPED),
    ("XTRIM", "pending:trimmed", "MAXLEN", 2),
    ("XDEL", "pending:holed", "3-1", "5-1"),
]


@contextlib.contextmanager
def masters(*kinds: Kind, ours: dict[str, Any], **directives: Any) -> Iterator[list[Server]]:
    """Start a cluster in which the first node has all slots. ``ours``: the directives that only our nodes get."""
    directives |= {"cluster_allow_replica_migration": "no"}
    cluster = ClusterFixture(len(kinds), kind=kinds, create="none", **directives)
    for node in cluster.nodes:
        if node.kind == "ours":
            node.directives |= {name.replace("_", "-"): value for name, value in ours.items()}
    with cluster:
        first = cluster.nodes[0]
        first.call("CLUSTER", "ADDSLOTSRANGE", 0, LAST_SLOT)
        for epoch, node in enumerate(cluster.nodes, 1):
            node.call("CLUSTER", "SET-CONFIG-EPOCH", epoch)
        for node in cluster.nodes[1:]:
            first.call("CLUSTER", "MEET", "127.0.0.1", node.port)
        cluster.wait_all_known()
        cluster.wait_ok()
        yield cluster.prevent_failovers().nodes


def exports(node: Server) -> dict[bytes, dict[bytes, Any]]:
    jobs = [dict(zip(job[::2], job[1::2], strict=True)) for job in node.call("CLUSTER", "GETSLOTMIGRATIONS")]
    return {job[b"name"]: job for job in jobs if job[b"operation"] == b"EXPORT"}


class Move:
    """A move of all slots."""

    def __init__(self, source: Server, target: Server) -> None:
        self._source = source
        earlier = exports(source)
        source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, LAST_SLOT, "NODE", target.call("CLUSTER", "MYID"))
        (self._name,) = exports(source).keys() - earlier.keys()

    def outcome(self) -> bytes:
        """Return the state and the message of a move that has ended, or nothing."""
        job = exports(self._source)[self._name]
        has_ended = job[b"state"] in (b"success", b"failed", b"cancelled")
        return b"%b %b" % (job[b"state"], job[b"message"]) if has_ended else b""

    def wait(self) -> bytes:
        return eventually(self.outcome, 60, message=lambda: f"the end of {exports(self._source)}").strip()


def facts(node: Server) -> dict[str, Any]:
    """Return the facts that a move keeps. Commands cannot set the times at which a consumer was active."""
    node.call("PFCOUNT", "hll:sparse")  # A target of Valkey gets no PFCOUNT, which stores its result in the value.
    found = held(node, each=True)
    del found["digest"], found["0 b'fields' digest"]  # Valkey computes the digest of expiring fields in another way.
    for stream in (fact for name, fact in found.items() if name.endswith("in full")):
        del stream[b"radix-tree-keys"], stream[b"radix-tree-nodes"]
        for group in stream[b"groups"]:
            for consumer in group[group.index(b"consumers") + 1]:
                consumer[consumer.index(b"active-time") + 1] = None
    with node.raw() as connection:
        for key in connection.call("KEYS", "zset:*"):  # Valkey's digest has another spelling of the scores.
            words = connection.call("ZRANGE", key, 0, -1, "WITHSCORES")
            found[f"0 {key!r} digest"] = words[::2], list(map(float, words[1::2]))
    names = [f"f{number}" for number in range(700)]
    found["fields"] = node.call("HMGET", "fields", *names), node.call("HPEXPIRETIME", "fields", "FIELDS", 700, *names)
    return found


def writes(number: int) -> list[Command]:
    """Return writes whose result shows if one of them is lost, doubled, out of order, or in another database."""
    script = "redis.call('RPUSH', '{w}undeclared', ARGV[1]) return redis.call('INCR', KEYS[1])"
    return [
        ("INCR", "counter"),
        ("APPEND", "string:raw", number),
        ("LPUSH", "list:512", number),
        ("LMOVE", "list:513", "{list:513}other", "LEFT", "RIGHT"),
        ("MSET", f"{{w}}a{number}", number, f"{{w}}b{number}", number),
        ("RENAME", f"{{w}}a{number}", f"{{w}}c{number}"),
        ("COPY", f"{{w}}c{number}", f"{{w}}d{number}", "DB", 9),
        ("MOVE", f"{{w}}b{number}", 9),
        ("EVAL", script, 1, "{w}counted", number),
        ("SORT", "{w}undeclared", "DESC", "STORE", "{w}sorted"),
        ("ZINCRBY", "zset:big", 1.5, "member:1"),
        ("PEXPIREAT", "string:embstr", FAR_MS + number),
        ("PFADD", "hll:sparse", f"new {number}"),
        ("PFCOUNT", "hll:sparse"),
        ("SPUBLISH", "channel", number),
        ("SELECT", 9),
        ("RPUSH", "list", number),
        ("SELECT", 0),
    ]


class Writer:
    """A client that sends each write to the slots' owner, and to a server outside the cluster."""

    def __init__(self, reference: RawConnection) -> None:
        self._reference = reference
        self._numbers = itertools.count()

    def write_during(self, move: Move, source: Server, target: Server) -> None:
        with source.raw() as old, target.raw() as new:
            while not move.outcome():
                for command in writes(next(self._numbers)):
                    expected = self._reference.call(*command)
                    if command[0] == "SELECT":
                        new.call(*command)
                    try:
                        assert old.call(*command) == expected, command
                    except ReplyError as refusal:
                        if not str(refusal).startswith("MOVED"):
                            raise
                        assert new.call(*command) == expected, command


@pytest.mark.newer_servers
@pytest.mark.slow
def test_every_type_moves_to_our_node_to_valkey_and_back_under_a_writer_with_tls_and_a_password() -> None:
    content = [*every_type(), *EXPIRING_FIELDS, *DELETED_BUT_PENDING]
    directives = {
        "cluster_databases": 10,
        "rdb_key_save_delay": 200,
        "tls": shared_certificates(),
        "user": ["mover on >secret ~* &* +@all", "default on nopass ~* &* +@all -cluster|syncslots"],
        "masteruser": "mover",
        "masterauth": "secret",
    }
    with (
        masters("ours", "ours", "valkey-9.1", ours=LIKE_VALKEY, **directives) as nodes,
        make_server("valkey-9.1") as reference,
        reference.raw() as connection,
    ):
        first, second, valkey = nodes
        run(reference, content)
        run(first, content)
        streams = {name: fact for name, fact in facts(first).items() if name.endswith("in full")}
        first.call("CONFIG", "SET", "masterauth", "wrong")
        assert Move(first, valkey).wait().startswith(b"failed The target refuses: WRONGPASS")
        first.call("CONFIG", "SET", "masterauth", "secret")
        writer = Writer(connection)
        for source, target in ((first, second), (second, valkey), (valkey, first)):
            eventually(lambda: len({node.call("CLUSTER", "SLOTS")[0][2][2] for node in nodes}) == 1)
            move = Move(source, target)
            writer.write_during(move, source, target)
            assert move.wait() == b"success"
            found = facts(target)
            if source is valkey:  # Its snapshot lacks the pending entries that are deleted.
                streams |= {name: found[name] for name in streams if "pending:" in name}
            assert found == facts(reference) | streams
            assert source.call("DEBUG", "DIGEST") == b"0" * 40
        for node in (first, second):
            assert "is being retried" not in node.log_text()


@pytest.mark.newer_servers
def test_a_document_is_refused_by_name_for_valkey_without_json() -> None:
    with masters("ours", "valkey-9.1", ours={}) as (source, target):
        source.call("JSON.SET", "book", "$", "{}")
        assert Move(source, target).wait().startswith(b"failed Key 'book' is a JSON document")


def test_a_vector_set_moves_to_our_node() -> None:
    with masters("ours", "ours", ours={"compatible_with": "redis-8.0"}) as (source, target):
        source.call("VADD", "vectors", "VALUES", 2, 0.5, 1, "element")
        vector = source.call("VEMB", "vectors", "element")
        assert Move(source, target).wait() == b"success"
        assert target.call("VEMB", "vectors", "element") == vector


def attach(replica: Server, master: Server, observer: Server) -> None:
    """Make a node a replica, and wait until ``observer`` has heard of it."""
    master_id = master.call("CLUSTER", "MYID")
    replica.call("CLUSTER", "REPLICATE", master_id)
    eventually(lambda: observer.call("CLUSTER", "REPLICAS", master_id))


@pytest.mark.real_redis
@pytest.mark.parametrize("side", [0, 1], ids=["source", "target"])
def test_migrateslots_is_refused_if_a_redis_replica_could_replace_either_master(side: int) -> None:
    with masters("ours", "ours", "real", ours={}) as nodes:
        attach(nodes[2], nodes[side], observer=nodes[0])
        with pytest.raises(ReplyError, match="could not finish an atomic migration"):
            Move(nodes[0], nodes[1])


@pytest.mark.newer_servers
def test_migration_to_valkey_fails_if_the_source_cannot_wait_for_its_replicas() -> None:
    with masters("ours", "valkey-9.1", "valkey-9.1", ours={}) as (source, target, replica):
        attach(replica, target, observer=source)
        source.call("SET", "key", "value")
        target.call("ACL", "SETUSER", "default", "-info")

        assert Move(source, target).wait().startswith(b"failed The target does not report its replicas")
        assert source.call("GET", "key") == b"value"
