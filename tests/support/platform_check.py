"""A short check of an installation on another platform: of all that depends on the processor or the C library.

    python -P platform_check.py [--compiled] [PART …]

It imports only the standard library and the pytest plugin, so it runs in an environment that has nothing but a wheel.
"""

from __future__ import annotations

import argparse
import json
import os
import struct
import subprocess
import sys
import sysconfig
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import hashslot

Exchange = tuple[tuple[Any, ...], object]
"""A request and its reply."""

BIG = 2**62 + 1
"""A number that needs 64 bits."""
BYTES = bytes(range(256)) * 20
"""A value that snapshots compress. C's `char` has a sign on x86, and none on ARM."""
MANY = range(-300, 300)
"""More elements than a compact encoding holds."""
DEEP = 100
"""A depth of nesting near the limit of JSON."""
QUERY_REPEATS = 30


def vector(*numbers: float) -> bytes:
    return struct.pack(f"<{len(numbers)}f", *numbers)


# The requests that write, and those that read before and after a restart.

VALUES: tuple[list[Exchange], list[Exchange]] = (
    [
        (("INCRBY", "number", BIG), BIG),
        (("DECRBY", "negative", 129), -129),
        (("SET", "bytes", BYTES), b"OK"),
        # Redis on x86 adds with 64 bits of mantissa. A long double of ARM has 113 bits, and would give 1000.1.
        (("INCRBYFLOAT", "float", "1000"), b"1000"),
        (("INCRBYFLOAT", "float", "0.1"), b"1000.09999999999999998"),
        (("RPUSH", "list", "a", 2**40), 2),
        (("RPUSH", "long list", *MANY), len(MANY)),
        (("HSET", "hash", "field", "value"), 1),
        (("HSET", "large hash", *MANY, *range(1000, 1600)), len(MANY)),
        (("SADD", "set", -1, 2**40), 2),
        (("SADD", "large set", *MANY), len(MANY)),
        (("ZADD", "sorted set", "1.5", "member"), 1),
        (("ZADD", "large sorted set", *MANY), len(MANY) // 2),
        (("XADD", "stream", f"{BIG}-1", "field", -1), b"%d-1" % BIG),
        (("PFADD", "visitors", "a", "b", "c"), 1),
        (("GEOADD", "places", "13.361389", "38.115556", "Palermo", "15.087269", "37.502669", "Catania"), 2),
        (("PEXPIREAT", "list", 2**42), 1),
    ],
    [
        (("GET", "number"), b"%d" % BIG),
        (("GET", "negative"), b"-129"),
        (("GET", "bytes"), BYTES),
        (("BITCOUNT", "bytes"), len(BYTES) * 4),
        (("BITFIELD_RO", "bytes", "GET", "i8", "#255"), [-1]),
        (("LRANGE", "list", 0, -1), [b"a", b"%d" % 2**40]),
        (("LRANGE", "long list", 0, -1), [b"%d" % number for number in MANY]),
        (("HGETALL", "hash"), [b"field", b"value"]),
        (("HGET", "large hash", -300), b"-299"),
        (("SMEMBERS", "set"), [b"-1", b"%d" % 2**40]),
        (("SMISMEMBER", "large set", -300, 300), [1, 0]),
        (("ZSCORE", "sorted set", "member"), b"1.5"),
        (("ZRANGE", "large sorted set", 0, 0, "WITHSCORES"), [b"-299", b"-300"]),
        (("XRANGE", "stream", "-", "+"), [[b"%d-1" % BIG, [b"field", b"-1"]]]),
        (("PFCOUNT", "visitors"), 3),
        (("GEODIST", "places", "Palermo", "Catania"), b"166274.1516"),
        (("PEXPIRETIME", "list"), 2**42),
    ],
)
_COUNT = "return redis.call('INCRBY', KEYS[1], ARGV[1]) == 2^40 and redis.call('GET', KEYS[1])"
_LIBRARY = "#!lua name=library\nredis.register_function('answer', function() return 42 end)"
_NESTED = "[" * DEEP + '-1.5,"\u00e4"' + "]" * DEEP
SCRIPTS: tuple[list[Exchange], list[Exchange]] = (
    [
        (("EVAL", _COUNT, 1, "counter", 2**40), b"%d" % 2**40),
        (("FUNCTION", "LOAD", _LIBRARY), b"library"),
    ],
    [
        (("FCALL", "answer", 0), 42),
        (("EVAL", "return cjson.encode(cjson.decode(ARGV[1]))", 0, _NESTED), _NESTED.encode()),
        # An error unwinds the C stack of Lua, and ours.
        (("EVAL", "return {(pcall(redis.call, 'HGET', KEYS[1], 'a')) or 'failed'}", 1, "counter"), [b"failed"]),
    ],
)
_SCHEMA = "name TEXT price NUMERIC place VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2"
_NEAREST = ("*=>[KNN 1 @place $here]", "PARAMS", 2, "here", vector(0, 0.9), "NOCONTENT", "DIALECT", 2)
SEARCH: tuple[list[Exchange], list[Exchange]] = (
    [
        (("JSON.SET", "document", "$", json.dumps({"number": BIG, "names": ["ab", "cd"]})), b"OK"),
        (("JSON.SET", "nested", "$", _NESTED), b"OK"),
        (("FT.CREATE", "shop", "PREFIX", 1, "item:", "SCHEMA", *_SCHEMA.split()), b"OK"),
        (("HSET", "item:1", "name", "running shoes", "price", 80, "place", vector(1, 0)), 3),
        (("HSET", "item:2", "name", "walking shoes", "price", 20, "place", vector(0, 1)), 3),
    ],
    [
        (("JSON.GET", "document", "$.number"), b"[%d]" % BIG),
        (("JSON.GET", "document", '$.names[?(@ =~ "^c")]'), b'["cd"]'),
        (("JSON.GET", "nested"), _NESTED.encode()),
        (("FT.SEARCH", "shop", "runs @price:[50 100]", "NOCONTENT"), [1, b"item:1"]),
        (("FT.SEARCH", "shop", *_NEAREST), [1, b"item:2"]),
    ],
)


def ask(server: hashslot.Server, request: tuple[Any, ...]) -> object:
    """Return the reply. Repeat a query that has waited in vain for the build of an index, as a client must."""
    for _ in range(QUERY_REPEATS):
        try:
            return server.call(*request)
        except hashslot.ReplyError as error:
            if not error.text.startswith("LOADING The index"):
                raise
    return server.call(*request)


def exchange(server: hashslot.Server, exchanges: Sequence[Exchange]) -> None:
    for request, expected in exchanges:
        try:
            reply = ask(server, request)
        except (OSError, hashslot.ReplyError) as failure:
            raise AssertionError(f"{request!r:.200} fails: {failure}\n{server.log}") from None
        assert reply == expected, f"{request!r:.200} gives {reply!r:.200}, not {expected!r:.200}"


def check_build(servers: hashslot.ServerSet, build: str | None) -> None:
    for server in servers.nodes:
        found = server.info("server")["hashslot_build"]
        assert build in (None, found), f"{server!r} runs the build {found}, not {build}"


def check_data(writes: list[Exchange], reads: list[Exchange]) -> Callable[[str | None], None]:
    """Return a check that writes and reads. It reads again after a restart from a snapshot or an append-only file."""

    def check(build: str | None) -> None:
        for has_aof in (False, True):
            with hashslot.Node(directives={"appendonly": has_aof, "appendfsync": "everysec"}) as node:
                check_build(node, build)
                exchange(node.node(), [*writes, *reads])
                exchange(node.restart(), reads)

    return check


def check_cluster(build: str | None) -> None:
    """Kill a master of a cluster with TLS. Its replica must take over with the data."""
    with hashslot.Cluster(masters=3, replicas=1, tls=True, directives={"cluster-node-timeout": 3000}) as cluster:
        check_build(cluster, build)
        master = cluster.master_of("key")
        exchange(master, [(("SET", "key", BYTES), b"OK")])
        cluster.wait_for_replicas()
        cluster.kill(master, noticed=False)
        cluster.wait_for(lambda: cluster.master_of("key") is not master, "a replica to take over")
        cluster.wait_until_ok()
        exchange(cluster.master_of("key"), [(("GET", "key"), BYTES)])
        # The old master comes back, and loads a snapshot from the new one.
        cluster.restart(master)
        cluster.wait_until_ok()
        cluster.wait_for_replicas()
        exchange(master, [(("READONLY",), b"OK"), (("GET", "key"), BYTES)])


def check_programs(build: str | None) -> None:
    """Start a node by the installed program, and examine it with the installed CLI."""
    program = Path(os.environ.get("HASHSLOT_SERVER") or Path(sys.executable).with_name("redis-cluster-node"))
    with hashslot.Cluster(masters=1, replicas=0, server=program) as cluster:
        check_build(cluster, build)
        command = [str(program.with_name("redis-cluster-cli")), "doctor", cluster.addresses[0]]
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=300)
        assert done.returncode == 0, done.stdout + done.stderr
        if build == "compiled":  # Without a compiler, pip installs crcmod as slow Python. This build does not use it.
            assert "crcmod" not in done.stdout + cluster.logs(), done.stdout + cluster.logs()


PARTS: dict[str, Callable[[str | None], None]] = {
    "values": check_data(*VALUES),
    "scripts": check_data(*SCRIPTS),
    "search": check_data(*SEARCH),
    "cluster": check_cluster,
    "programs": check_programs,
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--compiled", action="store_true", help="require the compiled build")
    parser.add_argument("parts", nargs="*", default=list(PARTS), metavar="PART", help=", ".join(PARTS))
    options = parser.parse_args()
    for name in options.parts:
        PARTS[name]("compiled" if options.compiled else None)
    print(f"{', '.join(options.parts)} work with {sysconfig.get_config_var('SOABI')}")


if __name__ == "__main__":
    main()
