"""The tags that connect the rows of the scenario tables.

Each row (a topology, option, operation or fault) provides some tags and requires others. It may also require another
row or a compatibility mode by name. tests/simulation/test_generator.py rejects unknown tags.
"""

from typing import Final

WORDS: Final = {
    # Shapes give these.
    "cluster": "The nodes run in cluster mode.",
    "shards": "The cluster has two or more shards, so slots can move.",
    "votes": "The cluster has three or more masters, so the others can elect the successor of an ordinary one.",
    "ordinary": "Rows can work on a master without durable writes, in a cluster or not.",
    "two-ordinary": "Two or more shards have no durable writes, so single keys and replicas can move between them.",
    "siblings": "An ordinary master has two replicas, which compete for its role.",
    "durable": "A shard has durable writes.",
    "on-request": "That shard may have `durable-writes on-request`.",
    "listed": "The nodes form the cluster themselves, from `cluster-members`.",
    "zones": "Those nodes are in three zones, so a node that starts may take the role of its master.",
    "replication": "The servers have neither cluster mode nor Sentinels, so only an operator replaces the master.",
    "sentinels": "Sentinels watch the servers.",
    # Kinds of files give these.
    "files": "The servers save their data, in any way.",
    "aof": "The servers have an append-only file, and sync it at least once a second.",
    "snapshots": "The servers have save points, and no append-only file.",
    # Options give these.
    "shared": "The nodes share users and function libraries. Shapes with a list give the word too.",
    "small-buffers": "Connections hold few bytes, so a slow reader makes the sender wait.",
    # Operations give these.
    "tool": "The operation runs redis-cluster-cli.",
    "moving": "The operation is an atomic slot migration, and faults wait for one of its states.",
    # Faults give these. The first four tell ../generator.py when the fault comes.
    "disruption": "The fault hits servers or the network during the first operation, for a random time.",
    "tool-disruption": "The fault has the same timing, but hits only the CLI.",
    "mate": "The fault encloses another fault, and hits a second node of that shard. `{x}` in `victim` is the first.",
    "absence": "The fault begins before the operations, and ends after them.",
    "loses-files": "The victim may start without writes that it has had.",
}
