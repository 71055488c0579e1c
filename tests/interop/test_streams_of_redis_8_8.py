"""The stream commands of Redis 8.8 beside the real server: replies, events, data, and replicas in both directions."""

from __future__ import annotations

import contextlib
import random
import re
import shutil
from collections.abc import Iterator
from typing import Any

import pytest

from tests.support.differential.pair import RawReplies
from tests.support.servers import OurNode, RealRedis, Server, make_server
from tests.support.waiting import eventually

pytestmark = pytest.mark.real_redis

OPTIONS: dict[str, Any] = {"stream_node_max_entries": "3", "notify_keyspace_events": "Et", "repl_diskless_sync": "no"}
SEEDS = range(4)
LONG_MS = 10**9
"""An idle time that only released entries reach, and those that XCLAIM gave an early time."""

ODD_REQUESTS = """
SET text x | XADD s 1 f v | XGROUP CREATE s g 0 | XREADGROUP GROUP g c STREAMS s >
XDELEX no IDS 1 bad | XDELEX no foo IDS 1 1 | XDELEX text foo IDS 1 1 | XDELEX s IDS 0 1 | XDELEX s IDS x 1
XDELEX s IDS 2 1 | XDELEX s IDS 1 1 2 | XDELEX s IDS 2 1 bad | XDELEX s ACKED DELREF IDS 1 1 | XDELEX s IDS 1
XDELEX s IDS 1 1 acked | XDELEX s IDS 1 1 IDS 1 78 | XDELEX s IDS 1 77 IDS
XACKDEL no g IDS 2 1 bad | XACKDEL no g foo IDS 1 1 | XACKDEL text g foo IDS 1 1 | XACKDEL s no IDS 1 bad
XACKDEL s g IDS 2 1 bad | XTRIM s ACKED ACKED MAXLEN 0 | XTRIM s ACKED LIMIT 0 | XTRIM s IDMP a b MAXLEN 0
XNACK no g foo IDS 1 1 | XNACK text g foo IDS 1 1 | XNACK s no FAIL IDS 1 1 | XNACK s g foo IDS 1 1
XNACK s g FAIL IDS 0 1 | XNACK s g FAIL IDS 2 1 | XNACK s g FAIL IDS 1 bad | XNACK s g FAIL IDS 1 bad foo
XNACK s g FAIL IDS 1 1 RETRYCOUNT | XNACK s g FAIL IDS 1 1 RETRYCOUNT x | XNACK s g FAIL IDS 1 1 RETRYCOUNT -1
XNACK s g FAIL FORCE RETRYCOUNT 3 FORCE | XNACK s g FAIL FORCE FORCE IDS | XNACK s g fail IDS 1 1 IDS 1 10
XREAD CLAIM 0 STREAMS s 0 | XREADGROUP GROUP g c CLAIM x STREAMS s > | XREADGROUP GROUP g c CLAIM -1 STREAMS s >
XREADGROUP GROUP g c CLAIM 0 STREAMS s 0 | XREADGROUP GROUP g c NOACK NOACK CLAIM
XADD s ACKED DELREF * f v | XADD t IDMP p i 5 f v | XADD t IDMP p i 5-* f v | XADD t IDMP  i * f v
XADD t IDMP p  * f v | XADD t IDMPAUTO  * f v | XADD t IDMPAUTO p IDMP p i * f v | XADD t IDMP p i * f
XADD t NOMKSTREAM NOMKSTREAM IDMP p | XADD t NOMKSTREAM IDMP p i * f v | XADD t IDMP p i bad f v
XADD t IDMP p i LIMIT 5 5 f v | XADD text IDMPAUTO p * f v
XCFGSET no | XCFGSET text foo | XCFGSET s | XCFGSET s foo 1 | XCFGSET s IDMP-DURATION | XCFGSET s IDMP-DURATION 0
XCFGSET s IDMP-DURATION x | XCFGSET s IDMP-MAXSIZE 10001 | XCFGSET s IDMP-MAXSIZE 5 IDMP-MAXSIZE 5
XIDMPRECORD no p i bad | XIDMPRECORD no p i 1 | XIDMPRECORD no  i 1 | XIDMPRECORD s p  1 | XIDMPRECORD s p i 77
XADD s 9999999999999 f v | XIDMPRECORD s p i 9999999999999 | XIDMPRECORD s p i 9999999999999 | XIDMPRECORD s p i 1
XADD s IDMP p i * f v | XPENDING s g
"""
"""Two spaces stand for an empty argument."""


class Servers:
    """Two masters. Ours has a replica of Redis 7.0, and Redis 8.8 has one of ours."""

    def __init__(self, stack: contextlib.ExitStack) -> None:
        self.ours: Server = stack.enter_context(OurNode(**OPTIONS))
        self.real: Server = stack.enter_context(make_server("redis-8.8", **OPTIONS))
        self.old_replica: Server = stack.enter_context(RealRedis(**OPTIONS))
        self.our_replica: Server = stack.enter_context(OurNode(**OPTIONS))
        self.old_replica.call("REPLICAOF", "127.0.0.1", self.ours.port)
        self.our_replica.call("REPLICAOF", "127.0.0.1", self.real.port)
        self.wait_for_replicas()

    def wait_for_replicas(self) -> None:
        ends = [master.call("INCR", "end") for master in (self.ours, self.real)]
        eventually(lambda: [each.info("replication")["master_link_status"] for each in self.replicas] == ["up", "up"])
        eventually(lambda: [int(each.call("GET", "end") or 0) for each in self.replicas] == ends)

    @property
    def replicas(self) -> tuple[Server, Server]:
        return self.old_replica, self.our_replica

    def compare(self, requests: list[str], protocol: int) -> None:
        """Run the requests on empty streams of both masters. Replies and keyspace events must be equal."""
        ours, theirs = (transcript(master, requests, protocol) for master in (self.ours, self.real))
        for place, (one, other) in enumerate(zip(ours, theirs, strict=True)):
            assert one == other, "\n".join(requests[: place + 1])


@pytest.fixture(scope="module")
def servers() -> Iterator[Servers]:
    with contextlib.ExitStack() as stack:
        yield Servers(stack)


def transcript(server: Server, requests: list[str], protocol: int) -> list[bytes]:
    """Return the replies, and last the events. Ids from the clock are numbered, and idle times are left out."""
    server.call("DEL", "s", "t")
    ids: dict[bytes, bytes] = {}
    replies = []
    with contextlib.closing(RawReplies(server.port)) as client, contextlib.closing(RawReplies(server.port)) as events:
        client.ask(b"HELLO", b"%d" % protocol)
        events.ask(b"PSUBSCRIBE", b"__keyevent*")
        for request in requests:
            reply = client.ask(*request.encode().split(b" "))
            reply = re.sub(rb"\$\d+\r\n(\d{13}-\d+)", lambda id_: ids.setdefault(id_[1], b"#%d" % len(ids)), reply)
            if request.startswith("XDELEX s ACKED"):  # Redis calls some entries needed that do not exist.
                reply = reply.replace(b":-1", b":2")
            replies.append(re.sub(rb":\d+\r\n(:\d+\r\n)", rb"\1", reply) if "CLAIM" in request else reply)
        client.ask(b"PUBLISH", b"__keyevent", b"end")
        messages = [events.reply()]
        while not messages[-1].endswith(b"\r\nend\r\n"):
            messages.append(events.reply())
    # Like Redis 7.0, the default creates no consumer for a read or claim without a result.
    return [*replies, b"".join(message for message in messages if b"createconsumer" not in message)]


def random_requests(seed: int, *, is_exact: bool) -> list[str]:
    """Return requests for a stream `s` with groups, and for a stream `t` with idempotent producers."""
    chance = random.Random(seed)
    pick = chance.choice
    requests = ["XGROUP CREATE s g 0 MKSTREAM", "XGROUP CREATE s h 0", "XADD t IDMP p first * f v"]
    last = 0
    for step in range(1, 150):
        group, reader, policy = pick("ggh"), pick("ab"), pick(["", " KEEPREF", " DELREF", " ACKED", " ACKED"])
        near = [max(last - int(chance.expovariate(0.15)), 1) for _ in range(chance.randint(1, 3))]
        ids = f"IDS {len(near)} {' '.join(map(str, near))}"
        exact = [f"MAXLEN {chance.randint(4, 15)}", f"MINID {max(near[0] - 4, 0)}"]
        trim = pick(exact if is_exact else [*exact, "MAXLEN ~ 6", "MAXLEN ~ 6 LIMIT 4", f"MINID ~ {near[0]}"])
        choices = {
            f"XADD s{policy} {last + 1} f v": 16,
            f"XADD s{policy} {trim} {last + 1} f v": 3,
            f"XTRIM s {trim}{policy}": 2,
            f"XDELEX s{policy.replace('DELREF', 'KEEPREF')} {ids}": 2,
            f"XACKDEL s {group}{policy} {ids}": 4,
            f"XACK s {group} {' '.join(map(str, near))}": 4,
            f"XREADGROUP GROUP {group} {reader} COUNT 4{pick(['', '', ' NOACK'])} STREAMS s >": 5,
            f"XREADGROUP GROUP {group} {reader} CLAIM {LONG_MS}{pick(['', ' COUNT 2', ' NOACK'])} STREAMS s >": 4,
            f"XCLAIM s {group} {reader} {pick([0, LONG_MS])} {near[0]} TIME {chance.randint(1, 99) * 1000 + step}": 3,
            f"XAUTOCLAIM s {group} {reader} {LONG_MS} 0 COUNT 2": 1,
            f"XPENDING s {group}": 1,
            f"XADD t IDMP {pick('pq')} {pick('ijkl')}{pick(['', ' MAXLEN 2'])} * f v": 4,
            f"XADD t IDMPAUTO {pick('pq')} * {pick(['a 1 b 2', 'b 2 a 1', 'a 2 b 1', 'a 1'])}": 2,
            f"XCFGSET t IDMP-MAXSIZE {pick([2, 3, 3])}": 0.5,
            "release": 4,
        }
        request = chance.choices(list(choices), list(choices.values()))[0]
        if request == "release":
            request = _release(group, near[0], pick(["SILENT", "FAIL", "FATAL"]), pick(["", "FORCE", "RETRYCOUNT 7"]))
        last += request.startswith("XADD s")
        requests.append(request)
    # Redis 8.8 does not pass DELREF on if the entry is gone already, so this one exists.
    return [
        *requests,
        f"XADD s {last + 1} f v",
        "XREADGROUP GROUP h a STREAMS s >",
        f"XDELEX s DELREF IDS 1 {last + 1}",
    ]


def _release(group: str, entry_id: int, mode: str, options: str) -> str:
    """Return a script that releases an entry if it exists. For a deleted entry, Hashslot differs on purpose."""
    words = ",".join(f"'{word}'" for word in f"XNACK s {group} {mode} IDS 1 {entry_id} {options}".split())
    return f"EVAL return(#redis.call('XRANGE','s',{entry_id},{entry_id})==1)and(redis.call({words})) 1 s"


def state(server: Server) -> list[Any]:
    """Return the entries of `s`, and each group's position and pending entries without their idle times."""
    found = [server.call("XRANGE", "s", "-", "+"), server.call("XLEN", "t")]
    for group in server.call("XINFO", "GROUPS", "s"):
        pending = server.call("XPENDING", "s", group[1], "-", "+", 1000)
        found += [
            group[7],
            [(id_, owner.replace(b"hashslot:released", b""), count) for id_, owner, _, count in pending],
        ]
    return found


@pytest.mark.parametrize("protocol", [2, 3])
def test_odd_requests_get_the_same_replies(servers: Servers, protocol: int) -> None:
    servers.compare(ODD_REQUESTS.strip().replace("\n", " | ").split(" | "), protocol)


@pytest.mark.parametrize("seed", SEEDS)
def test_random_requests_have_the_same_effect_also_on_replicas(servers: Servers, seed: int) -> None:
    is_exact = seed % 4 < 2
    servers.compare(random_requests(seed, is_exact=is_exact), 2 + seed % 2)
    servers.wait_for_replicas()
    expected = state(servers.real)
    assert state(servers.ours) == expected
    assert state(servers.old_replica) == expected
    if is_exact:  # After `~` with DELREF or ACKED, Redis 8.8 differs from its own replicas too.
        assert state(servers.our_replica) == expected
    assert servers.old_replica.call("DEBUG", "DIGEST") == servers.ours.call("DEBUG", "DIGEST")


def test_records_and_released_entries_come_from_redis_8_8_and_pass_through_redis_7_0(servers: Servers) -> None:
    real, ours = servers.real, servers.ours
    real.call("DEL", "k")
    ids = [real.call("XADD", "k", "IDMP", "p", number, "*", "f", "v") for number in range(3)]
    real.call("XGROUP", "CREATE", "k", "g", 0)
    real.call("XREADGROUP", "GROUP", "g", "c", "STREAMS", "k", ">")
    real.call("XNACK", "k", "g", "FAIL", "IDS", 2, ids[2], ids[0])
    ours.call("RESTORE", "k", 0, real.call("DUMP", "k"), "REPLACE")
    servers.wait_for_replicas()
    for source in servers.replicas:
        ours.call("RESTORE", "k", 0, source.call("DUMP", "k"), "REPLACE")
        assert ours.call("XADD", "k", "IDMP", "p", 1, "*", "f", "v") == ids[1]
        assert ours.call("XINFO", "GROUPS", "k") == real.call("XINFO", "GROUPS", "k")
        [(_key, entries)] = ours.call("XREADGROUP", "GROUP", "g", "d", "CLAIM", LONG_MS, "STREAMS", "k", ">")
        assert [entry[0] for entry in entries] == [ids[2], ids[0]]


@pytest.mark.parametrize("origin", ["own trimming", "RESTORE", "snapshot of Redis 7.0"])
def test_redis_8_8_loads_a_stream_whose_node_has_lost_all_entries(origin: str) -> None:
    with OurNode() as ours, RealRedis() as old:
        trimmer = ours if origin == "own trimming" else old
        for request in ("XADD s 1-0 f v", "XADD s 2-0 f v", "XADD s 3-0 f v", "XDEL s 3-0", "XTRIM s MINID 3-0"):
            trimmer.call(*request.split())
        if origin == "RESTORE":
            ours.call("RESTORE", "s", 0, old.call("DUMP", "s"))
        elif trimmer is old:
            old.call("SAVE")
            ours.stop()
            shutil.copy(old.directory / "dump.rdb", ours.directory)
            ours.start()
        ours.call("SAVE")
        newer = make_server("redis-8.8")
        shutil.copy(ours.directory / "dump.rdb", newer.directory)
        with newer:
            assert newer.call("RESTORE", "copy", 0, ours.call("DUMP", "s")) == b"OK"
            assert [newer.call("XADD", key, "3-*", "f", "v") for key in ("s", "copy")] == [b"3-1"] * 2
