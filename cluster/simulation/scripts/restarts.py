"""The scenarios about masters that stop and come back before the node timeout. Redis loses nothing in their scripts.

The rules cover one another, so generated scripts need many seeds to show that one is missing.
"""

from typing import Final

from cluster.simulation.scenario import Scenario

_PATIENT: Final = "set cluster-node-timeout 15000; set cluster-allow-replica-migration no"
_SNAPSHOTS: Final = "set appendonly no"
_CACHE: Final = "set appendonly no; set save ''"
_WRITES: Final = "clients log; burst 300; wait 400"
_PAIR: Final = f"cluster 2 1 1; {_WRITES}"
"""The master node0 has the replica node3."""
_CAREFUL_MASTER: Final = f"{_SNAPSHOTS}; {_PAIR}; set node0 appendonly yes; send node0 CONFIG SET appendonly yes"
_OLD_SNAPSHOT: Final = "send node3 SAVE; burst 300; wait 400"
_RETURN: Final = "wait 1500; start node0"
"""The master starts after the crash timeout."""
_BOTH_RETURN: Final = "wait 1500; kill node3; start node0 node3; expect-no-loss"

_STALE_REPLICA: Final = f"""
    # After the crash timeout or at a stop, the role passes only to a replica that is in sync.
    {_PAIR}; lock-out node3; burst 300; wait 1000; {{end}} node0; {_RETURN}; let-in node3; expect-no-loss
"""
_STALE_SIBLING: Final = f"""
    # Only the replica that was in sync is elected early.
    cluster 3 1 1; {_WRITES}; lock-out node3; burst 300; wait 1000
    kill node0; wait 300; freeze node4; wait 2000; {_RETURN}; thaw node4; let-in node3; expect-no-loss
"""
_CARELESS_REPLICA: Final = f"""
    # The role passes only to a replica that saves as well as the master.
    {_CAREFUL_MASTER}; {_OLD_SNAPSHOT}; {{end}} node0; {_BOTH_RETURN}
"""
_ALL_STOP: Final = f"""
    # So a stop of all nodes, masters first, leaves the data with the master that saves.
    {_CACHE}; {_PAIR}; set masters appendonly yes; send masters CONFIG SET appendonly yes; wait 300
    stop node0; stop node1; stop node2; stop node3; start nodes; expect-no-loss
"""
_CRASHED_SUCCESSOR: Final = f"""
    # A successor that has crashed refills from the former master, whose snapshot is newer.
    {_SNAPSHOTS}; {_PAIR}; {_OLD_SNAPSHOT}; writes off; wait 50; stop node0; {_BOTH_RETURN}
"""
_QUICK_RETURN: Final = f"""
    # A master that returns with an old snapshot before the crash timeout refills from its replica.
    {_SNAPSHOTS}; {_PAIR}; send node0 SAVE; burst 300; wait 400; writes off; wait 50; kill node0; start node0
    expect node0 serving 4000; expect-no-loss
"""
_GRACEFUL: Final = f"""
    # With its own files, a master that has handed over becomes a replica.
    {_PAIR}; stop node0; burst 300; {_RETURN}; expect-no-loss; expect node3 master
"""
_BACKUP: Final = f"""
    # With a declared restore, a master that has handed over takes its role back.
    {_SNAPSHOTS}; {_PAIR}; declare-restore node0 1500
"""
_BACKUP_BY_DEFAULT: Final = f"""
    # By default, a master keeps its role, and its backup wins.
    set failover-behavior default; {_SNAPSHOTS}; {_PAIR}; restore-snapshot node0 1500; expect node0 master
"""
_BACKUP_NOW: Final = f"""
    # A master that has announced its stop has not crashed.
    {_PAIR}; restore-snapshot node0 1500 NOW; expect node0 master
"""
_EMPTY: Final = f"""
    # A master without keys serves only after it has heard its replicas.
    {_CACHE}; {_PAIR}; stop node0 NOW; {_RETURN}; freeze node3; burst 2500; wait 2500; expect-no-loss
"""
_EMPTY_AT_ONCE: Final = f"""
    # The same holds before the crash timeout.
    {_CACHE}; {_PAIR}; writes off; wait 50; kill node0; wait 100; start node0; expect-no-loss
"""
_EMPTIED: Final = f"""
    # A master whose keys clients have deleted refills from no stale replica.
    {_PAIR}; lock-out node3; writes off; flush node0; wait 20
    kill node0; start node0; wait 1500; let-in node3
"""
_EMPTY_NO_VOTES: Final = f"""
    # A refill needs no votes.
    {_CACHE}; {_PAIR}; writes off; wait 50; cut node3 node1 node2; stop node0 NOW; start node0; wait 1500
    expect-no-loss
"""
_STOPPED_CACHE: Final = f"""
    # The snapshot of the CLI's `shutdown` serves for one start. A slow BGSAVE gives the final one another timestamp.
    {_CACHE}; {_PAIR}; child-time 1000; tool shutdown at:node0; until nodes exit; child-time 20; start nodes
    expect-no-loss; burst 300; wait 500; kill node0 node3; start node0; until node0 ready 12000; expect node0 empty
"""


def _roll(replica: str, master: str) -> str:
    """Return the steps that restart a replica, and then its master. The operator may request a failover first."""
    return f"""
        stop {replica}; wait 100|300; start {replica}; until {replica} in-sync
        slow-down 3|100; burst 500; wait 200; reset-links {master} data 0|100; wait 0..200
        send {replica} CLUSTER FAILOVER|FAILOVER|INFO; wait 0|800
        stop {master}; repair-network; wait 100|300|1500; start {master}; wait 300
    """


_ROLLING: Final = f"""
    # A master hands all its writes over, or saves them.
    {_SNAPSHOTS}; load-time 0|300; cluster 2 2 1; {_WRITES}
    {_roll("node3", "node0")} {_roll("node4", "node1")}
    stop node2; start node2; expect-no-loss
"""

_ROUTINES: Final = """
    aof-everysec rare-snapshots no-files mixed-files log strings queue no-operation save restore-snapshot emptied-master
    declared-restore default-failovers
    kill sigterm shutdown shard-crash one-after-the-other locked-out-replica
"""
_SHARDS: Final = "three-shards lone-third two-replicas"


def _fixed(text: str, *scripts: str) -> Scenario:
    return Scenario(text, scripts, beginning=_PATIENT)


SCENARIOS: Final = {
    "operator": Scenario(
        "an operator stops, restores and starts nodes with different persistence",
        only=f"{_ROUTINES} {_SHARDS}",
        beginning=_PATIENT,
    ),
    "operator-short-timeout": Scenario(
        "the same, with a node timeout of a second, which some pauses outlast", only=f"{_ROUTINES} {_SHARDS}"
    ),
    "operator-sentinels": Scenario(
        "the same operator, for servers with Sentinels", only=f"{_ROUTINES} patiently-watched"
    ),
    "operator-sentinels-short-timeout": Scenario(
        "the same, with a down-after time of a second", only=f"{_ROUTINES} watched"
    ),
    "rolling-restart": _fixed("all nodes are restarted, one after the other, without an append-only file", _ROLLING),
    "restart-stale-replica": _fixed(
        "a master is killed or stopped while the link of its replica is down",
        _STALE_REPLICA.format(end="kill"),
        _STALE_REPLICA.format(end="stop"),
    ),
    "restart-stale-sibling": _fixed(
        "the same with a second replica, which reports that it was in sync and then hangs", _STALE_SIBLING
    ),
    "restart-killed-pair": _fixed(
        "a master is killed, and then its replica, which has weaker persistence", _CARELESS_REPLICA.format(end="kill")
    ),
    "restart-stopped-pair": _fixed(
        "a master is shut down, and then its replica, which has weaker persistence",
        _CARELESS_REPLICA.format(end="stop"),
        _ALL_STOP,
    ),
    "restart-old-snapshot": _fixed(
        "a master hands over its role, and its successor is killed before it has saved", _CRASHED_SUCCESSOR
    ),
    "restart-at-once": _fixed("a master crashes, and returns at once with an old snapshot", _QUICK_RETURN),
    "restart-graceful": _fixed("a master hands over its role and returns", _GRACEFUL),
    "restart-backup": _fixed("a master stops and returns with a backup", _BACKUP, _BACKUP_BY_DEFAULT),
    "restart-backup-now": _fixed("a master stops without a successor and returns with a backup", _BACKUP_NOW),
    "restart-empty": _fixed("a master returns empty, and its replica may hang for a moment", _EMPTY, _EMPTY_AT_ONCE),
    "restart-emptied": _fixed("a master returns without keys, because clients have deleted them", _EMPTIED),
    "restart-empty-no-votes": _fixed(
        "a master returns empty, and its replica reaches no other master for a moment", _EMPTY_NO_VOTES
    ),
    "restart-cache": _fixed(
        "a cache keeps its data across a cluster-wide shutdown, but not across a crash", _STOPPED_CACHE
    ),
}
