"""The tables of setups. A seed draws one shape, one kind of files, and some options.

Small shapes have the greater weights, because a simulation costs the square of its nodes. The second field of a
row has the words that it gives (words.py).
"""

from __future__ import annotations

from typing import Final

from cluster.simulation.tables.row import Setup

COMMON: Final = "set repl-timeout 7; set repl-ping-replica-period 3"
"""As in Redis, a replica waits for that timeout if its master's machine becomes unresponsive during a full sync."""
_ORDINARY: Final = "cluster shards ordinary votes"

SHAPES: Final = {
    "three-shards": Setup("cluster 2 2 2", f"{_ORDINARY} two-ordinary", weight=4),
    "lone-third": Setup("cluster 2 2 1", f"{_ORDINARY} two-ordinary", weight=3),
    "two-replicas": Setup("cluster 3 1 1", f"{_ORDINARY} two-ordinary siblings"),
    "two-shards": Setup("cluster 2 2|1", "cluster shards ordinary two-ordinary", weight=4),
    "one-durable-shard": Setup("cluster 3:yes", "cluster durable", weight=3),
    "on-request-shard": Setup("cluster 3:on-request", "cluster durable on-request", weight=2),
    "five-members": Setup("cluster 5:yes", "cluster durable", weight=0.3),
    "two-durable-shards": Setup("cluster 3:yes 3:yes", "cluster shards durable"),
    "durable-beside-lone": Setup("cluster 3:yes|3:on-request 1", "cluster shards durable on-request", weight=2),
    "mixed-shards": Setup("cluster 2 3:yes|3:on-request 1", f"{_ORDINARY} two-ordinary durable on-request", weight=1.5),
    "listed-durable": Setup("share; form 3 2", "cluster durable listed shared", weight=1.5),
    "listed-ordinary": Setup("share; form 6 1", f"{_ORDINARY} two-ordinary listed shared", weight=1),
    "listed-in-zones": Setup(
        "share; list-members 6 1; zones 3; form 6 1", f"{_ORDINARY} two-ordinary listed shared zones", weight=0.6
    ),
    "created-shards": Setup("create 3 0", "cluster shards ordinary votes two-ordinary", weight=0.3),
    "created-durable-shard": Setup("create 3 2", "cluster durable", weight=0.3),
    "replication": Setup("servers 2|3", "ordinary", weight=4),
    "chain": Setup("servers 3 chain", "ordinary replication"),
    "watched": Setup("servers 2|3; watch 3", "ordinary sentinels", weight=1.5),
    "watched-siblings": Setup("servers 3; watch 1", "ordinary sentinels siblings"),
    "patiently-watched": Setup("servers 2|3; watch 1 down-after-milliseconds=5000", "ordinary sentinels"),
}

FILES: Final = {
    "aof-always": Setup("set appendfsync always", "files aof", weight=3),
    "aof-everysec": Setup("set appendfsync everysec", "files aof", weight=3),
    "aof-unsynced": Setup("set appendfsync no", "files", weight=0.5),
    "snapshots": Setup("set appendonly no; set save 1|3 1", "files", weight=2),
    "rare-snapshots": Setup("set appendonly no", "files snapshots"),
    "no-files": Setup("set appendonly no; set save ''", weight=1.5),
}
DEFAULT_FILES: Final = "rare-snapshots"

OPTIONS: Final = {
    "default-failovers": Setup("set failover-behavior default", weight=0),
    "small-backlog": Setup("set repl-backlog-size 16kb"),
    "small-encodings": Setup(
        "set list-max-listpack-size 1; set stream-node-max-entries 2; set hash-max-listpack-entries 1;"
        "set set-max-intset-entries 1; set zset-max-listpack-entries 2"
    ),
    "small-buffers": Setup("buffers 8192"),
    # Beyond these sizes, values get other encodings, no compression, a node or a buffer of their own.
    "long-words": Setup("word-size 70|70|2100|4200|8300|33000", weight=0.6),
    "frequent-rewrites": Setup("set auto-aof-rewrite-min-size 1kb", needs="aof"),
    "plain-rewrites": Setup("set aof-use-rdb-preamble no", needs="aof"),
    "mixed-files": Setup(
        "",
        needs="!durable snapshots|no-files !rare-snapshots|!default-failovers",
        weight=2,
        then="name masters|replicas|any-node =savers; set savers appendonly yes; send savers CONFIG SET appendonly yes;"
        "until savers no-child; wait 100",
    ),
    "slow-children": Setup("child-time 100|400"),
    "slow-loads": Setup("load-time 100|400", weight=0.7),
    "slow-syncs": Setup("", needs="files", weight=0.6, then="slow-disk nodes 2|8"),
    "strict-disks": Setup("", needs="files", then="strict-disk nodes"),
    "small-pages": Setup("", needs="aof", weight=2, then="page-size nodes 16|256"),
    "copies-through-files": Setup("set repl-diskless-sync no"),
    "copies-into-memory": Setup("set repl-diskless-load swapdb|on-empty-db"),
    "partial-coverage": Setup("set cluster-require-full-coverage no", needs="shards"),
    "long-node-timeout": Setup("set cluster-node-timeout 3000", needs="votes", weight=0.4),
    "silence-timeout": Setup(
        "set cluster-node-timeout 3000; set cluster-silence-timeout 500", needs="votes", weight=0.5
    ),
    "no-crash-timeout": Setup("set cluster-crash-timeout 0|-1|-1", needs="cluster", weight=0.6),
    # Durable shards and cluster-members refuse this value.
    "redis-failovers": Setup(
        "set failover-behavior redis", needs="cluster|sentinels !durable !listed !default-failovers"
    ),
    "token": Setup("set cluster-token secret-0123456789", needs="cluster", weight=0.3),
    "password": Setup("edit-password", needs="cluster !token"),
    "plain-port": Setup("set cluster-plain-port 6380; buffers 8192", "small-buffers", "cluster !shards", weight=2),
    # A durable shard needs TAKEOVER if its first member crashes before it has synced its file and admitted the others.
    "troubled-founding": Setup(
        "meanwhile wait 20..700, name any-node|node0 =early, kill|cut-power early, wait 0..300, erase|start early, "
        "start early",
        needs="listed !durable|aof-always",
        weight=1.5,
    ),
    # Nodes without cluster-members need cluster-announce-ip behind a proxy, as in Redis.
    "hidden-callers": Setup("hide-callers", needs="listed", weight=1.2),
    "stop-wait": Setup("set cluster-stop-wait 0|3|3", needs="listed"),
    "shared-records": Setup("share", "shared", "cluster !listed", weight=0.3),
    "user-line": Setup("add-user-line", needs="shared", weight=2),
    "libraries": Setup(
        "",
        then="load-library masters 0; load-library masters 1; load-library masters 2; delete-library masters 2; check",
        weight=0.7,
    ),
    "indexes": Setup("", then="create-indexes any-master", weight=0.5),
    "maxmemory": Setup(
        "set maxmemory 1500kb; set repl-backlog-size 64kb; set maxmemory-policy volatile-lru|volatile-ttl",
        needs="!long-words",
        weight=0.4,
    ),
}
"""A seed draws each option with a chance of a quarter times its weight."""


def default_shares(seed: int) -> tuple[bool, bool]:
    """Return whether a seed keeps the default ``failover-behavior``, and whether it keeps the default persistence."""
    return seed % 2 == 0, seed % 4 == 0


def cluster_of(nodes: int, *, is_durable: bool) -> Setup:
    """Return the shape with so many nodes: in pairs, or in threes if the shards are durable or the number is odd."""
    size = 3 if nodes % 2 or (is_durable and nodes % 3 == 0) else 2
    if is_durable and size == 3:
        return Setup("cluster" + " 3:yes" * (nodes // size), "cluster shards durable")
    return Setup("cluster" + f" {size}" * (nodes // size), f"{_ORDINARY} two-ordinary")
