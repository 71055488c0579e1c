"""The scenarios about snapshots, append-only files, loads and the replication stream."""

from typing import Final

from cluster.simulation.scenario import Scenario

_BEGINNING: Final = """
    set repl-backlog-size 16kb; set loading-process-events-interval-bytes 1024; set shutdown-timeout 1
    set repl-timeout 3; set repl-ping-replica-period 1; pace 80
"""
_FILL: Final = "fill-stream node0 30000; wait 75"
_COPY: Final = f"freeze node1; send node0 CLIENT KILL TYPE replica; {_FILL}; {_FILL}; thaw node1; wait 1"
"""node1 misses more than the backlog holds, and so loads a full sync."""
_MEMBERS: Final = "cluster 3:yes; clients log; name master0 =master; name replica0 =member; wait 200"


def _restart(node: str, how: str = "kill") -> str:
    return f"{how} {node}; start {node}; until {node} ready 5000"


_RARE_MOMENTS: Final = (
    f"""
    # A shutdown that has waited saves no part of a data set that is being loaded.
    set appendonly no; set rdbcompression no; servers 3 chain; clients other-database; load-time node1 400
    send node0 SETRANGE ballast 5000 x; wait 300; send node1 SAVE
    freeze node2 1500; wait 200; terminate node1; wait 20; {_COPY}; until node1 exit 3000
    """,
    f"""
    # A scheduled rewrite waits for the end of a load.
    set rdbcompression no; servers 2; clients other-database; load-time node1 400; send node0 SETRANGE ballast 5000 x
    wait 300; send node1 CONFIG SET appendonly no; child-time node1 600; send node1 BGSAVE; send node1 BGREWRITEAOF
    {_COPY}; until node1 loading; until node1 loaded; until node1 child; until node1 no-child; {_restart("node1")}
    """,
    f"""
    # A replica gives up a file that has begun while it synced a received snapshot.
    set appendonly no; servers 2; clients log; wait 200; slow-disk node1 30; {_COPY}; until node1 received
    send node1 CONFIG SET appendonly yes; until node1 in-sync; wait 400; set node1 appendonly yes; {_restart("node1")}
    """,
    f"""
    # A delayed start of the append-only file waits for a load beside the old data.
    set repl-diskless-load swapdb; servers 2; clients log; wait 200; meanwhile wait 1, break-disk node1
    {_COPY}; until node1 loading; until node1 loaded; wait 20; repair-disk node1; child-time node0 1500
    {_COPY}; until node1 loading 3000; until node1 loaded 3000; wait 400; {_restart("node1")}
    """,
    """
    # A former master that is promoted while it keeps its lost writes begins no load.
    set repl-diskless-load swapdb; set appendonly no; servers 2; clients log; wait 200
    send node1 REPLICAOF NO ONE; wait 200; slow-disk node0 200
    send node0 REPLICAOF ip:node1 6379; until node0 kept-writes; send node0 REPLICAOF NO ONE; wait 600
    expect node0 serving; send node1 REPLICAOF ip:node0 6379
    """,
    f"""
    # A durable master that crashes during FLUSHALL returns with the same data as the other members.
    {_MEMBERS}; slow-disk master 10
    meanwhile until master empty, wait 15, kill master; flush master; wait 1000
    """,
    f"""
    # A start with a wrong setting leaves the position in each member's file.
    set appendfsync always; set cluster-plain-port 6380; {_MEMBERS}; fill-stream master 10 3; wait 100
    kill all; set databases 1; start all; wait 100; kill all; set databases 16
    """,
    f"""
    # A member does not trust a file that is truncated.
    set appendfsync always; {_MEMBERS}; name replica0b =other; cut master other; burst 300 40; wait 300
    partition master; kill member; tear-file member 1000; start member; wait 1800; expect member other not-leading
    """,
    """
    # A rewrite syncs the old file before the next one begins, and deletes it after the manifest has dropped it.
    servers 1; clients log; slow-disk node0 20; child-time 200; wait 300
    send node0 BGREWRITEAOF; wait 400; until node0 no-child; cut-power node0
    """,
    f"""
    # A second first rewrite does not use the temporary file of one that was given up.
    servers 2; clients log; child-time node1 800; {_COPY}; until node1 in-sync; wait 200
    child-time node1 50; {_COPY}; until node1 in-sync; until node1 child; until node1 no-child; lose-unsynced node1
    """,
)

_FILES: Final = (
    """
    # With appendfsync always, a write is on disk before its reply.
    set appendfsync always; servers 2; clients log; wait 200; cut-power node0
    """,
    f"""
    # With everysec, the end of the file is synced without a later write, and at a stop.
    servers 1; clients log; wait 200; {_restart("node0", "stop")}; wait 200; writes off; wait 3200; cut-power node0
    """,
    f"""
    # A base of commands has all data, and each file selects the database of its commands.
    set aof-use-rdb-preamble no; child-time 100; servers 1; clients other-database; load-library node0 1; wait 200
    send node0 BGREWRITEAOF; until node0 no-child; wait 100; {_restart("node0")}
    clients workers sessions; wait 300; {_restart("node0")}
    send node0 BGREWRITEAOF; until node0 no-child; {_restart("node0")}
    """,
    f"""
    # After a crash in a rewrite, a server appends to its last file.
    child-time 400; servers 1; clients log; wait 100; send node0 BGREWRITEAOF; wait 100; {_restart("node0")}
    wait 100; kill node0
    """,
    """
    # The writes during the first rewrite reach the file.
    set appendonly no; child-time 200; servers 1; clients log; wait 100
    send node0 CONFIG SET appendonly yes; set appendonly yes; until node0 no-child; wait 50; kill node0
    """,
    """
    # After a full disk, the file has each write once.
    servers 1; clients log; wait 100; fill-disk node0 30; wait 200; repair-disk node0; wait 1200; kill node0
    """,
    f"""
    # A start cuts a torn transaction off as a whole.
    servers 1; clients pairs
    {"wait 150; kill node0; tear-file node0 20; start node0; " * 4} wait 100; kill node0
    """,
    f"""
    # A stop saves every acknowledged write, and no child replaces that snapshot. Save points count later writes.
    set appendonly no; child-time 200; servers 1; clients log; wait 100; send node0 BGSAVE; until node0 no-child
    child-time 2000; send node0 BGSAVE; wait 100; stop node0; wait 2000; start node0; until node0 ready
    slow-disk node0 10; {f"burst 100 2; wait 20; {_restart('node0', 'stop')}; " * 3}
    """,
    f"""
    # A full sync has functions and expiry times, and no child of the old data replaces its file.
    set appendonly no; servers 2; strict-disk node1; clients log sessions; load-library node0 1; wait 200
    {_restart("node1", "stop")}; until node1 in-sync; wait 100; child-time node1 2000; send node1 BGSAVE
    {_COPY}; until node1 in-sync; until node1 no-child 2000; kill node1
    """,
    f"""
    # After a full sync, a replica begins a new append-only file.
    servers 2; clients log; wait 200; {_COPY}; until node1 in-sync; wait 150; kill node1
    """,
    f"""
    # A full sync that loads beside the old data also replaces the databases that the master has emptied.
    set repl-diskless-load swapdb; servers 2; clients log other-database; burst 200 20; wait 200
    writes off; freeze node1; send node0 CLIENT KILL TYPE replica; flush node0
    {_COPY}; expect-log node0 "lack of backlog" 500
    """,
    f"""
    # A server promises nothing after a failed sync of its directory, and a start syncs that directory.
    set appendfsync always; servers 1; clients log; wait 100
    fail-call node0 sync error 1; send node0 BGREWRITEAOF; wait 300
    slow-disk node0 20; send node0 BGREWRITEAOF; wait 30; {_restart("node0")}; wait 100; cut-power node0
    """,
    """
    # Behind a failed sync, a server counts nothing as synced. All that was synced before outlasts the hole.
    child-time 400; servers 1; page-size node0 16; clients log waitaof; wait 1100
    fail-call node0 sync error; until node0 failed-call; wait 200; cut-power node0
    """,
    """
    # A rewrite does not begin without its manifest, or while writes wait for the old file.
    servers 1; clients log; wait 100; fail-call node0 rename error; send node0 BGREWRITEAOF; wait 100
    fill-disk node0; wait 100; repair-disk node0; fail-call node0 write error; send node0 BGREWRITEAOF
    wait 1200; kill node0
    """,
    """
    # SHUTDOWN SAVE writes a snapshot without save points too.
    set appendonly no; set save ''; servers 1; clients log; wait 200; stop node0 SAVE; start node0; expect-no-loss
    """,
)

_STREAMS: Final = (
    """
    # A former master whose last writes its successor lacks gets a full sync.
    servers 2; clients log; wait 100; cut node0 node1; wait 100
    send node1 REPLICAOF NO ONE; send node0 REPLICAOF ip:node1 6379; wait 800
    """,
    """
    # Replicas get the deletions by expiry and eviction, and the pops of blocked clients.
    servers 2; clients counters sessions workers; wait 600; writes off; wait 100
    send node0 CONFIG SET maxmemory-policy volatile-lru maxmemory 1; wait 100; send node0 CONFIG SET maxmemory 100mb
    """,
)

_CHAINS: Final = (
    f"""
    # A replica that gets another data set disconnects its own replicas.
    {_COPY}; until node1 in-sync
    """,
    """
    # So does a replica that gets a new replication id.
    send node0 REPLICAOF 127.0.0.1 1; send node0 REPLICAOF NO ONE; wait 100
    """,
    """
    # A replica without a link to its master accepts no replica.
    cut node0 node1; reset-links node1 data; wait 1500
    """,
)

_LOADS: Final = (
    """
    # A replica that gets a damaged snapshot keeps its data, and can replace its master.
    damage-snapshot node3; new-history node0; expect-log node3 CRC 3000; kill|cut-power node0
    expect-service slot0 6000
    """,
    """
    # A replica that has all of a snapshot can replace its master after the load.
    new-history node0; until node3 loading; kill|cut-power|partition node0; expect-service slot0 6000
    """,
    """
    # A master fails at any moment of a full sync, whose link may break too.
    new-history node0; meanwhile wait 0..600, reset-links node3 data; wait 0..60|0..600
    kill|cut-power|partition node0; wait 300|2500
    """,
)

_SEARCH: Final = """
    replication chain one-durable-shard save rewrite full-copy flush reload first-file
    kill sigterm power-cut crash-in-a-call blackout full-disk broken-disk slow-disk failed-sync failed-rewrite
    failed-save failed-copy crash-in-a-save torn-file damaged-copy missed-backlog file-off other-appendfsync
    other-appendonly failed-background-sync
"""


def _fixed(text: str, *scripts: str, machines: str = "") -> Scenario:
    return Scenario(text, scripts, beginning=_BEGINNING + machines)


SCENARIOS: Final = {
    "storage": Scenario("commands, full disks and crashes while a node saves or loads", only=_SEARCH),
    "storage-timings": _fixed("rare timings of loads and syncs; the seed selects the script", *_RARE_MOMENTS),
    "storage-files": _fixed("the guarantees of snapshots and append-only files; the seed selects the script", *_FILES),
    "storage-streams": _fixed("the content of the replication stream; the seed selects the script", *_STREAMS),
    "storage-flush": _fixed(
        "FLUSHALL arrives during a background save",
        """
        # FLUSHALL ends the child, and saves the empty data set.
        set appendonly no; child-time 400; servers 1; clients log; wait 200
        send node0 BGSAVE; wait 20; writes off; flush node0; wait 500; kill node0
        """,
    ),
    "storage-old-master": _fixed(
        "a master restarts from its snapshot, and writes more than its replica has",
        f"""
        # A master that starts from a snapshot takes a new replication id. It must not refill from its replica here.
        set failover-behavior redis; set appendonly no; servers 2; clients log; wait 200; send node0 SAVE; wait 100
        freeze node1 900; {_restart("node0")}; wait 1000
        """,
    ),
    "storage-torn-stream": _fixed(
        "the link of a replica breaks inside transactions",
        """
        # A replica continues the stream behind the last transaction that it has run.
        set repl-backlog-size 1mb; buffers 8192; servers 2; clients log pairs; wait 200
        fill-stream node0 50000; until node1 transaction; send node1 CLIENT KILL TYPE master; until node1 in-sync
        """,
    ),
    "replica-loading": _fixed(
        "a master fails while its replica loads a snapshot",
        *_LOADS,
        machines="pace 300; cluster 2 1 1; clients log; load-time node3 400; wait 400",
    ),
    "late-replica": _fixed(
        "a replica joins a snapshot that is being written for another one",
        """
        # The stream behind a shared snapshot begins at the offset of that snapshot.
        set repl-diskless-sync no; servers 3; clients log; child-time node0 500; wait 100
        new-history node0; wait 150..400; reset-links node2 data; until node2 in-sync
        """,
    ),
    "chained-replicas": _fixed(
        "a replica follows another replica, whose master fails or restarts",
        *_CHAINS,
        machines="set appendonly no; set repl-diskless-load swapdb|disabled; servers 3 chain; clients log; wait 200",
    ),
}
