"""Vector sets beside those of Redis 8.0, and on their way through files and replication."""

from __future__ import annotations

import random
import shlex
from collections.abc import Iterator
from typing import Any

import pytest

from tests.support.differential.servers import release_of
from tests.support.replication import follow, in_sync
from tests.support.servers import OurNode, Server, make_server
from tests.support.waiting import eventually

pytestmark = pytest.mark.newer_servers

REQUESTS = """
VADD v VALUES 3 1 0 0.5 a; VADD v VALUES 3 1 1 0 b SETATTR '{"a":1}'; VADD v VALUES 3 1 2 0 b; VGETATTR v b;
VADD v VALUES 3 1 2 0 b SETATTR x; VGETATTR v b; VADD v VALUES 3 1 2 0 b SETATTR ''; VGETATTR v b; VINFO v;
VADD v VALUES 3 1 2 7 c; VGETATTR v c; VADD v VALUES 1; VADD v VALUES 1 1; VADD v VALUES 3 1 1 1;
VADD v VALUES 2 1 1 c; VADD v VALUES 0 1 1 c; VADD v VALUES 3 1 x 1 c; VADD v VALUES 3 1 nan 1 c; VADD v FP32 abc c;
VADD v FP32 '' c; VADD v FOO abc c; VADD v VALUES 3 1 1 1 c NOQUANT; VADD v VALUES 2 1 1 c M 8 BIN;
VADD v VALUES 2 1 1 c M 8; VADD v VALUES 3 1 1 1 c M 3; VADD v VALUES 3 1 1 1 c M 4; VADD v VALUES 3 1 1 1 c M 4096;
VADD v VALUES 3 1 1 1 c M 4097; VADD v VALUES 3 1 1 1 c EF 0; VADD v VALUES 3 1 1 1 c EF 1000001;
VADD v VALUES 3 1 1 1 c EF 1000000 CAS Q8; VADD v VALUES 3 1 1 1 c EF; VADD v REDUCE 0 VALUES 3 1 1 1 c;
VADD v REDUCE 2 VALUES 3 1 1 1 c; VADD v REDUCE 3 VALUES 4 1 1 1 1 c; VADD v REDUCE 3 VALUES 3 1 1 1 c;
VADD w REDUCE 4 VALUES 3 1 1 1 c; VADD r REDUCE 3 VALUES 5 1 2 4 8 16 c NOQUANT; VEMB r c;
VADD r VALUES 5 1 2 4 8 16 d NOQUANT; VADD r VALUES 3 1 2 4 d NOQUANT; VADD r REDUCE 2 VALUES 5 1 2 4 8 16 d NOQUANT;
VADD r REDUCE 3 VALUES 4 1 2 4 8 d NOQUANT; VADD r REDUCE 3 VALUES 3 1 2 4 d NOQUANT; VSIM r VALUES 3 1 2 4;
VSIM r VALUES 5 1 2 4 1 1 WITHSCORES; VSIM r ELE c; VINFO r; VDIM r; VADD b VALUES 3 1 -2 0 a BIN M 8;
VADD b VALUES 3 1 2 1 b BIN M 8; VADD b VALUES 3 1 2 1 b BIN; VADD b VALUES 3 1 2 1 b M 8; VEMB b a; VEMB b a RAW;
VSIM b ELE a WITHSCORES; VINFO b; VEMB v a; VEMB v a RAW; VEMB v a X; VEMB v a RAW X; VEMB v z; VEMB no z;
VADD z VALUES 2 0 0 a; VEMB z a RAW; VSIM z VALUES 2 1 1 WITHSCORES; VADD i VALUES 2 inf 1 a; VSETATTR v b '{"a":1}';
VSIM v ELE a WITHSCORES; VSIM v ELE a WITHATTRIBS; VSIM v ELE a WITHATTRIBS WITHSCORES COUNT 2;
VSIM v ELE a EPSILON 0.2; VSIM v ELE a EPSILON 0; VSIM v ELE a EPSILON 3; VSIM v ELE a COUNT 0; VSIM v ELE a COUNT;
VSIM v ELE a EF 0; VSIM v ELE a EF 1000001; VSIM v ELE a FILTER-EF 0; VSIM v ELE a FILTER-EF -1;
VSIM v ELE a TRUTH NOTHREAD; VSIM v ELE z; VSIM v X z; VSIM v FP32 z; VSIM v VALUES 2 1 1; VSIM v VALUES 3 1 1;
VSIM v REDUCE 2 VALUES 3 1 1 1; VSIM no X z WITHSCORES; VSIM v ELE; VLINKS v a X; VLINKS v z; VLINKS no z; VCARD no;
VDIM no; VINFO no; VREM no a; VREM v z; VREM z a; VISMEMBER v a; VISMEMBER no a; VSETATTR no a x; VSETATTR v z x;
VSETATTR v a ''; VGETATTR no a; VRANDMEMBER no; VRANDMEMBER no 1; VRANDMEMBER no x; VRANDMEMBER v 0; VRANDMEMBER i 5;
VRANDMEMBER i -2; VRANDMEMBER v 1 1; TYPE v; OBJECT ENCODING v; SET s x; VCARD s; VRANDMEMBER s 0; VSIM s X y;
VADD s X y z; vadd v; vcard; VDIM v v; VREM v; VSETATTR v a; VGETATTR v; VISMEMBER v; VINFO v v; VEMB v;
VSIM r VALUES 2 1 1; VADD v REDUCE 2 FP32; VADD q REDUCE 2 VALUES 2 1 3 a NOQUANT; VEMB q a;
VSIM q VALUES 2 1 3 WITHSCORES; VEMB w c; VSIM v ELE a FILTER 1; VSIM v ELE a FILTER 0 WITHSCORES;
VADD p FP32 abcAefgB a BIN Q8; VEMB p a; EXISTS z; GET v
"""
FILTERS = """
1; 0; .n; .s; .e; .z; .l; .o; .ll; .o.a; .no; not .no; 1 or .no; .a-b; .a_1; .n-1; .n -1; .n - 1 == 4; 5-1==4; -.n;
- 1; -1; +1; (1)-1; .d == 12; .d > 11; .d == "12.0"; .s == 0; .s > "aaa"; .s >= "zzz"; .t == true; .t == 1; true;
false; null; .z == null; .z == 0; .e == null; .z != 1; .z + 1; .l == .l; .l == 0; .l == 2; []; [1,]; [1 2]; [[1]];
[.n]; [null]; [1; -1 in [-1]; 1 in .l; "1" in .l; "x" in .l; "b" in .s; "" in .s; 1 in .d; 1 in 1; 2**3**2 == 64;
2**3**2 == 512; -2**2 == 4; not 1 == 2; not 0 + 1 == 2; not 0 ** 0; not not 1; !!1; !(!1); 1 && !0; 1 or 0 and 0;
1 AND 1; 1 || 0; 3 > 2 == 1; 1 == 3 > 2; 1 == 1 in [1]; 0 == 1 < 0; 1/0 > 9; 0/0; 1%0; -5 % 3 == -2; 5.5 % 2 == 1.5;
1e2 == 100; 1e-2; 1e+2; 1.2.3; .5; 0.5; 1.; .; 1 +; 1 1; 1 1 +; + 1 1; (1; 1); (); 1 = 1; 1 & 1; foo; 1 @ 2; "abc;
'abc' == .s; .u; .q == 'a"b'; .dup == 1; 1 and1; 1and 1; 1 andnot 0; 1==-1; 1&&!0; " 1" == 1; "1 " == 1;
"0x10" == 16; "1x" == 1; "0"; 1 not in [2]; 2 * 3 % 4 == 2; .n>4and.n<6
"""
ATTRIBUTES = r"""{"n":5, "s":"abc", "d":"12", "e":"", "t":true, "z":null, "l":[1,"x"], "o":{"a":1}, "ll":[[1]],
"a-b":1, "a_1":1, "u":"é", "q":"a\"b", "dup":1, "dup":2}"""
OF_THE_GRAPH = (b"max-level", b"vset-uid", b"hnsw-max-node-uid")
KEYS = [(quantization, reduce) for quantization in ("NOQUANT", "Q8", "BIN") for reduce in ((), ("REDUCE", 9))]


@pytest.fixture
def real() -> Iterator[Server]:
    with make_server("redis-8.0", repl_diskless_sync_delay=0) as server:
        yield server


@pytest.fixture
def ours() -> Iterator[Server]:
    with OurNode(repl_diskless_sync_delay=0, enable_debug_command="yes") as server:
        yield server


def flat(reply: Any) -> list[Any]:
    """Return the parts of a reply with their types. Numbers become floats, whose last digits may differ."""
    if isinstance(reply, dict):
        return ["map", *flat([part for pair in reply.items() for part in pair])]
    if isinstance(reply, list):
        kept = [part for before, part in zip([None, *reply], reply, strict=False) if before not in OF_THE_GRAPH]
        return [len(reply), *(piece for part in kept for piece in flat(part))]
    try:
        return [type(reply).__name__, float(reply)]
    except (TypeError, ValueError):
        return [repr(reply)]


def fill(server: Server, seed: int) -> None:
    rng = random.Random(seed)
    with server.raw() as link:
        for key, (quantization, reduce) in enumerate(KEYS):
            for name in range(seed, seed + 20):
                vector = [str(rng.gauss(0, 3)) for _ in range(70)]
                attributes = ("SETATTR", f'{{"n":{name}}}') if key and name % 2 else ()
                link.call("VADD", key, *reduce, "VALUES", 70, *vector, name, quantization, *attributes)
            link.call("VREM", key, seed + 1)
        link.call("VSETATTR", 1, seed, "changed")


def contents(server: Server) -> list[Any]:
    """Return all vectors with their attributes and their similarity to one of them."""
    found = []
    lacks_withattribs = release_of(server) == "redis-8.0.2"
    with server.raw() as link:
        for key in range(len(KEYS)):
            found.append(link.call("VINFO", key))
            search = ("VSIM", key, "ELE", 0, "TRUTH", "COUNT", 99, "WITHSCORES")
            if lacks_withattribs:
                reply = link.call(*search)
                columns = reply[::2], reply[1::2], [link.call("VGETATTR", key, name) for name in reply[::2]]
            else:
                reply = link.call(*search, "WITHATTRIBS")
                columns = reply[::3], reply[1::3], reply[2::3]
            for name, *details in sorted(zip(*columns, strict=True)):
                found.append([name, *details, link.call("VEMB", key, name)])
    return flat(found)


@pytest.mark.parametrize("protocol", [2, 3])
def test_replies_are_those_of_redis(ours: Server, real: Server, protocol: int) -> None:
    requests = [shlex.split(request) for request in REQUESTS.split(";")]
    requests.append(["VADD", "f", "VALUES", "1", "1", "e", "SETATTR", ATTRIBUTES])
    requests += [["VSIM", "f", "ELE", "e", "FILTER", text.strip()] for text in ("", *FILTERS.split(";"))]
    pairs = [(request, request) for request in requests]
    if release_of(real) == "redis-8.0.2":
        # Unlike 8.0.6, it has no WITHATTRIBS, and measures EPSILON on a scale from 0 to 2 instead of 0 to 1.
        pairs = [
            (request, [*request[:-1], "0.4"] if request[-2:] == ["EPSILON", "0.2"] else request)
            for request in requests
            if "WITHATTRIBS" not in request
        ]
    with ours.raw() as one, real.raw() as other:
        for link in (one, other):
            link.call("HELLO", protocol)
        replies = [(request, flat(one.ask(*request)), flat(other.ask(*theirs))) for request, theirs in pairs]
    assert [row for row in replies if row[1] != pytest.approx(row[2], abs=1e-5)] == []


def test_a_replica_of_redis_has_its_sets(ours: Server, real: Server) -> None:
    fill(real, 0)
    follow(ours, real)
    fill(real, 20)  # Only new elements: Redis 8.0.6 does not replicate changed vectors.
    in_sync(real, ours)
    assert contents(ours) == pytest.approx(contents(real), abs=1e-4)


@pytest.mark.parametrize("preamble", ["yes", "no"])
def test_sets_survive_replication_and_restarts(preamble: str, ours: Server) -> None:
    with OurNode(appendonly="yes", aof_use_rdb_preamble=preamble, repl_diskless_sync_delay=0) as master:
        fill(master, 0)
        master.call("BGREWRITEAOF")
        eventually(lambda: b"aof_rewrite_in_progress:0" in master.call("INFO", "persistence"))
        assert b"aof_last_bgrewrite_status:ok" in master.call("INFO", "persistence")
        follow(ours, master)
        fill(master, 10)
        in_sync(master, ours)
        expected = contents(master)
        assert contents(ours) == expected
        master.restart()
        assert contents(master) == expected


def test_redis_refuses_a_set_that_it_could_not_search(ours: Server, real: Server) -> None:
    ours.call("VADD", "v", "VALUES", 1, 1, "a")
    with real.raw() as link:
        assert "Bad data format" in str(link.ask("RESTORE", "v", 0, ours.call("DUMP", "v")))
