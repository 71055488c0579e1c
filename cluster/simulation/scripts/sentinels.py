"""The scenarios with Sentinels. A script has one Sentinel, unless it is about their votes."""

from typing import Final

from cluster.simulation.scenario import Scenario

_PATIENT: Final = "down-after-milliseconds=30000"
_CACHE: Final = "set appendonly no; set save ''; set repl-diskless-load swapdb"
"""A server with these directives has no file, not even its master's snapshot."""
_WRITES: Final = "clients log; burst 300; wait 1000"
"""A Sentinel connects to a server only once a second."""


def _ask_for_vote(candidate: str) -> str:
    return f"send sentinel0 SENTINEL IS-MASTER-DOWN-BY-ADDR ip:node0 6379 5 {candidate * 40}; wait 10"


_CRASH: Final = f"""
    # A master is down after the crash timeout, and no sooner.
    servers 2; watch 3 {_PATIENT} crash-timeout=500; {_WRITES}
    kill node0; wait 300; start node0; wait 2000
    expect-no-log sentinels +sdown
    kill node0; expect node1 master 2500
"""

_BROKEN_DISKS: Final = f"""
    # Sentinels that cannot save still elect a leader, also if one of them restarts meanwhile.
    servers 2; watch 3; {_WRITES}
    break-disk sentinels; send sentinels SENTINEL FLUSHCONFIG; slow-down 10|300; kill node0; wait 900..2000
    name any-sentinel =x; kill x; start x; wait 1500; repair-network
    expect node1 master 14000
"""
_SLOW_DISK: Final = f"""
    # The time of a save is no stall. A save syncs the file and its directory.
    servers 2; watch 1; {_WRITES}
    slow-disk sentinels 1250; kill node0; expect node1 master 25000
"""
_TWO_CANDIDATES: Final = f"""
    # A Sentinel has one vote in an epoch.
    servers 1; watch 1; {_ask_for_vote("a")}; {_ask_for_vote("b")}
"""

_MISSED_ELECTION: Final = f"""
    # Sentinels that have forgotten their votes give no others to a Sentinel that has missed the election.
    servers 2; watch 3; {_WRITES}
    kill sentinel0; break-disk sentinel1 sentinel2; partition nodes; wait 2500..3000
    kill sentinels; start sentinels; wait 3000
"""
_FORGOTTEN_VOTE: Final = f"""
    # A Sentinel that cannot save at its start listens before it votes.
    servers 1; watch 1; break-disk sentinel0; {_ask_for_vote("a")}
    kill sentinel0; start sentinel0; {_ask_for_vote("b")}
"""

_LOST_CACHE: Final = f"""
    # After failover-timeout, a replica without data replaces a master without persistence.
    {_CACHE}; servers 2|3; watch 1 failover-timeout=2000; {_WRITES}
    kill nodes; wait 100..2000; start replicas0; expect-service slot0 9000
"""

_EMPTY_MASTER: Final = f"""
    # A master without keys refills from a replica with keys. Another replica may be empty too.
    {_CACHE}; servers 3; watch 1 {_PATIENT}; {_WRITES}
    name node0 node0|node1|node2 =x; kill x; wait 100..1500; start x
    expect-service slot0 3500; expect node0 master
"""

_OLD_SNAPSHOT: Final = f"""
    # A master that returns with an old snapshot refills from a replica that is ahead.
    set appendonly no; servers 2; watch 1 {_PATIENT}; {_WRITES}
    send node0 SAVE; burst 300; wait 300; writes off; wait 100; kill node0; wait 100..1500; start node0
    expect-service slot0 3500; expect-no-loss; expect node0 master
"""

_RESTART: Final = f"""
    # Without a crash timeout, a master that restarts keeps its role. Its last writes have reached no replica.
    servers 2; watch 1 {_PATIENT}; {_WRITES}
    cut node0 node1; burst 200; wait 200; kill node0; send node1 CLIENT KILL TYPE master
    wait 1200..2000; start node0; repair-network
    expect-no-log sentinels +sdown; expect-no-loss
"""
_ORDERLY_RESTART: Final = f"""
    # The same holds after SIGTERM.
    servers 2; watch 1 {_PATIENT}; {_WRITES}
    stop node0; wait 1200; start node0; expect-no-loss; expect node0 master
"""

_STALE_REPLICA: Final = f"""
    # The crash timeout holds only if a replica was in sync.
    servers 2; watch 1 {_PATIENT} crash-timeout=500; {_WRITES}
    lock-out node1; burst 300; wait 800..2300; kill node0; wait 1200; start node0; let-in node1
    expect-no-loss; expect node0 master
"""
_STALE_SIBLING: Final = f"""
    # After the crash timeout, only a replica that was in sync is promoted.
    servers 3; watch 1 {_PATIENT} crash-timeout=500; {_WRITES}
    send node1 CONFIG SET replica-priority 1; lock-out node1; burst 300; wait 1500
    kill node0; expect node2 master 1500; let-in node1
"""

_EMPTY_REPLICA: Final = f"""
    # A replica without data does not replace a master that has files.
    set appendonly no; set repl-diskless-load swapdb; load-time 0|300; servers 2; watch 1; {_WRITES}
    kill node1; stop node0; start node1; wait 2000..3000; start node0
    expect-no-loss; expect node0 master
"""
_EMPTY_FORMER_MASTER: Final = f"""
    # Neither does a replaced master that has restarted empty, and is no replica yet.
    servers 2; watch 1; {_WRITES}
    stop node0; expect-log sentinels +switch-master 2000; erase node0; wait 300
    stop node1; start node0; wait 2500; start node1; expect-no-loss
"""

SCENARIOS: Final = {
    "sentinels": Scenario("a master, its replicas and three Sentinels, with all kinds of faults", only="watched"),
    "sentinel-crashes": Scenario("a master with Sentinels crashes and returns", (_CRASH,)),
    "sentinel-disks": Scenario(
        "a master fails while Sentinels cannot save their state, or only slowly",
        (_BROKEN_DISKS, _SLOW_DISK, _TWO_CANDIDATES),
    ),
    "sentinel-lost-votes": Scenario(
        "Sentinels restart after votes that they could not save", (_MISSED_ELECTION, _FORGOTTEN_VOTE)
    ),
    "sentinel-lost-cache": Scenario(
        "a cache with Sentinels loses its master, and its replicas come back empty", (_LOST_CACHE,)
    ),
    "sentinel-empty-master": Scenario("a master with Sentinels comes back empty before they miss it", (_EMPTY_MASTER,)),
    "sentinel-old-snapshot": Scenario("a master with Sentinels comes back with an old snapshot", (_OLD_SNAPSHOT,)),
    "sentinel-restarts": Scenario(
        "a master with Sentinels restarts within down-after-milliseconds", (_RESTART, _ORDERLY_RESTART)
    ),
    "sentinel-stale-replicas": Scenario(
        "a master with Sentinels and a crash timeout restarts while its replicas have no link",
        (_STALE_REPLICA, _STALE_SIBLING),
    ),
    "sentinel-empty-replicas": Scenario(
        "a master with Sentinels is restarted while its replicas have no data yet",
        (_EMPTY_REPLICA, _EMPTY_FORMER_MASTER),
    ),
}
