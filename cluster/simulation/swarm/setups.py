"""The tables of set-ups: the kind of each shard, the files of all nodes, and further options."""

from __future__ import annotations

from typing import Final, NamedTuple

from cluster.simulation.machines.server import Configuration


class ShardKind(NamedTuple):
    """A row that adds a shard."""

    text: str
    durable_writes: str
    nodes: int


class Setup(NamedTuple):
    """A row that changes all machines."""

    text: str
    settings: Configuration
    child_ms: int = 20
    buffer_bytes: int = 1 << 20


SHARDS: Final = {
    "ordinary": ShardKind("A shard has a master and a replica.", "no", 2),
    "durable": ShardKind("A shard of three has durable writes.", "yes", 3),
    "on-request": ShardKind("A shard of three has durable writes for the clients that ask.", "on-request", 3),
}

FILES: Final = {
    "aof-always": Setup("Nodes sync each write.", {"appendonly": True, "appendfsync": "always"}),
    "aof-everysec": Setup("Nodes sync their append-only files once a second.", {"appendonly": True}),
    "snapshots": Setup("Nodes save a snapshot every three seconds.", {"save": "3 1"}),
    "no-files": Setup("Nodes save no data.", {"save": ""}),
}

OPTIONS: Final = {
    "small-backlog": Setup("A short absence needs a full copy.", {"repl_backlog_size": "16kb"}),
    "small-encodings": Setup(
        "Lists and streams have many parts.", {"list_max_listpack_size": 1, "stream_node_max_entries": 2}
    ),
    "small-buffers": Setup("A connection holds 8 kB.", {}, buffer_bytes=8192),
    "frequent-rewrites": Setup("Append-only files are rewritten from 1 kB on.", {"auto_aof_rewrite_min_size": "1kb"}),
    "slow-children": Setup("A snapshot takes 400 ms.", {}, child_ms=400),
    "copies-through-files": Setup("A master sends a full copy from a file.", {"repl_diskless_sync": False}),
}
