"""Short stories of durable shards. Each one fails without a certain rule, and names the rule in its docstring.

A story begins in a healthy cluster whose node 0 is a master. The seed chooses one story of a scenario, and its times.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Final, TypeAlias

from cluster.dialects.table import VALKEY_9_1
from cluster.simulation.faults import Fault
from cluster.simulation.scenarios import Cluster, Scenario, Settings
from cluster.slots.hashing import SLOT_COUNT

Story: TypeAlias = Callable[[Random], list[Fault]]

_SETTINGS: Final[Settings] = {
    "durable_writes": "yes",
    "appendfsync": "always",
    "cluster_node_timeout": 1000,
    "cluster_blacklist_ttl": 3,
    "repl_diskless_sync": True,
    "repl_diskless_load": "disabled",
}
_ALL: Final = (0, 1, 2)
_FIRST_SLOT: Final = SLOT_COUNT // 3
"""The first slot of the second of three shards. It has no keys."""
_SHORT_HEARING: Final = Fault(0, "set-failover-timeout", _ALL, 600)

# -- takeovers ------------------------------------------------------------------------------------------


def _lagging_taker(rng: Random) -> list[Fault]:
    """A replica does not take over while a member with more data answers."""
    return [
        Fault(0, "cut-link", (0, 1)),
        Fault(rng.randrange(200, 500), "failover-takeover", (1,)),
        Fault(3000, "expect-no-takeover", _ALL),
    ]


def _stopped_taker(rng: Random) -> list[Fault]:
    """The time in which a taker stands still does not count for the hearing."""
    return [
        Fault(0, "partition", (1,)),
        Fault(100, "failover-takeover", (1,)),
        Fault(rng.randrange(200, 300), "stop", (1,), 2000),
        Fault(2900, "mend"),
        Fault(4500, "expect-no-takeover", _ALL),
    ]


def _voting_taker(_rng: Random) -> list[Fault]:
    """A taker asks the members also while it waits for the outcome of a vote."""
    return [
        _SHORT_HEARING,
        Fault(0, "only-read", _ALL),
        Fault(400, "failover-force", (2,)),
        Fault(400, "cut-off-heir", (2,)),
        Fault(400, "failover-takeover", (1,)),
        Fault(3000, "expect-no-takeover", _ALL),
    ]


def _loading_rival(_rng: Random) -> list[Fault]:
    """A member that loads a snapshot answers a taker as a node with data."""
    return [
        _SHORT_HEARING,
        Fault(0, "cut-link", (0, 1)),
        Fault(300, "new-history", (0,)),
        Fault(300, "await-load", (2,)),
        Fault(300, "cut-power", (0,)),
        Fault(300, "failover-takeover", (1,)),
        Fault(3000, "expect-no-takeover", _ALL),
    ]


def _loading_taker(_rng: Random) -> list[Fault]:
    """A node does not take over during a load."""
    return [
        Fault(0, "set-failover-timeout", _ALL, 1200),  # The order outlasts the hearing, and ends before the load.
        Fault(0, "new-history", (0,)),
        Fault(0, "slow-disk", (1,), 1000),  # Only until it has synced the snapshot does the node accept the order.
        Fault(0, "await-load", (1,)),
        Fault(0, "repair-disk", (1,)),
        Fault(0, "partition", (1,)),
        Fault(0, "failover-takeover", (1,)),
        Fault(3000, "expect-no-takeover", _ALL),
    ]


def _busy_member(_rng: Random) -> list[Fault]:
    """No node takes over while the port of a silent member accepts connections."""
    return [
        Fault(0, "stop", (2,), 3500),
        Fault(0, "cut-power", (0,)),
        Fault(100, "failover-takeover", (1,)),
        Fault(3000, "expect-no-takeover", _ALL),
    ]


def _cut_off_majority(rng: Random) -> list[Fault]:
    """A taker returns to a majority that was only cut off."""
    return [
        Fault(0, "partition", (1,)),
        Fault(0, "failover-takeover", (1,)),
        Fault(rng.randrange(2300, 2900), "mend"),
        Fault(6000, "expect-one-master"),
    ]


def _richer_member(_rng: Random) -> list[Fault]:
    """A member with more data does not join a taker."""
    return [
        Fault(0, "partition", (1,)),
        Fault(0, "failover-takeover", (1,)),
        Fault(2200, "kill-all", (0, 2)),
        Fault(2200, "mend"),
        Fault(2200, "start", (0,)),
        Fault(4000, "start", (2,)),
    ]


def _removed_master(_rng: Random) -> list[Fault]:
    """A master that was removed while it was down gives up its slots."""
    return [
        Fault(0, "kill-all", (0,)),
        *[Fault(2500, "forget", (member, 0)) for member in (1, 2)],
        Fault(2600, "start", (0,)),
        Fault(4000, "expect-replica", (0,)),
    ]


def _two_takers(rng: Random) -> list[Fault]:
    """Takers that know nothing of each other find each other by their claims."""
    return [
        Fault(0, "only-read", _ALL),
        Fault(300, "cut-power", (0,)),
        Fault(300, "reject", (1,)),  # After a partition, TCP would deliver the takers' old notes.
        Fault(rng.randrange(300, 600), "failover-takeover", (1, 2)),
        Fault(3000, "mend"),
        Fault(5000, "expect-one-master"),
    ]


def _empty_only_member(_rng: Random) -> list[Fault]:
    """The only member does not elect itself after a start without its data."""
    return [
        Fault(0, "only-read", _ALL),
        Fault(300, "partition", (1,)),
        Fault(300, "failover-takeover", (1,)),
        *[Fault(2600, kind, (1,)) for kind in ("kill-all", "back-up", "remove-files", "start")],
        *[Fault(4000, kind, (1,)) for kind in ("expect-not-elected", "kill-all", "restore")],
    ]


# -- files ----------------------------------------------------------------------------------------------


def _witness(before: list[Fault], after: list[Fault]) -> list[Fault]:
    """Let only node 1 get the last writes of the master. It restarts with the faults ``after``."""
    return [
        *before,
        Fault(100, "cut-link", (0, 2)),
        Fault(400, "partition", (0,)),
        *after,
        Fault(400, "start", (1,)),
    ]


def _restored_file(_rng: Random) -> list[Fault]:
    """A member whose files are older than its last shutdown is no witness."""
    after = [Fault(400, "shut-down", (1,)), Fault(400, "put-back-files", (1,))]
    return _witness([Fault(0, "back-up", (1,))], after)


def _truncated_file(rng: Random) -> list[Fault]:
    """A member whose file has lost its end is no witness."""
    return _witness([], [Fault(400, "cut-power", (1,)), Fault(400, "truncate-file", (1,), rng.randrange(2, 5))])


def _changed_dir(_rng: Random) -> list[Fault]:
    """A member that starts from the file in its former ``dir`` is no witness."""
    return _witness([Fault(0, "set-dir", (1,), 1), Fault(0, "rewrite", (1,))], [Fault(400, "kill-all", (1,))])


def _snapshot_without_position(_rng: Random) -> list[Fault]:
    """A member keeps its old file until its new data has a position."""
    return [
        Fault(0, "send-old-snapshots", (0,)),
        Fault(0, "new-history", (0,)),
        Fault(0, "await-load", (1,)),
        Fault(0, "cut-power", (0,)),
        Fault(600, "cut-power", (1, 2)),
        Fault(600, "start", (1, 2)),
        Fault(2500, "expect-master"),
    ]


# -- disks and lags -------------------------------------------------------------------------------------


def _bad_master(rng: Random) -> list[Fault]:
    """A master whose disk fails resigns, and counts again after the repair."""
    return [
        Fault(rng.randrange(300), rng.choice(("fill-disk", "break-disk")), (0,)),
        Fault(1500, "expect-not-elected", (0,)),
        Fault(1500, "expect-commits"),
        Fault(1500, "repair-disk", (0,)),
        Fault(4000, "partition", (2,)),
        Fault(4000, "failover-force", (1,)),
        Fault(5500, "expect-commits"),
    ]


def _lagging_member(rng: Random) -> list[Fault]:
    """A member that lacks more than ``repl-backlog-size`` continues the stream of the master's successor."""
    return [
        Fault(rng.randrange(300), "kill-all", (2,)),
        Fault(12_000, "kill-all", (0,)),
        Fault(12_000, "start", (2,)),
        Fault(14_000, "expect-commits"),
        Fault(14_000, "expect-no-copy", (2,)),
    ]


# -- the return of a majority ---------------------------------------------------------------------------


def _restarted_replicas(rng: Random) -> list[Fault]:
    """Restarted members continue the stream."""
    return [
        Fault(rng.randrange(100, 500), rng.choice(("shut-down", "kill-all", "cut-power")), (1, 2)),
        Fault(600, "start", (1, 2)),
        Fault(2100, "expect-commits"),
        Fault(2100, "expect-no-copy", (1, 2)),
    ]


def _urgent_copies(rng: Random) -> list[Fault]:
    """A shard that cannot serve does not wait for ``repl-diskless-sync-delay``."""
    return [
        Fault(0, "set-sync-delay", _ALL, 5),
        Fault(rng.randrange(300), "new-history", (0,)),
        Fault(3000, "expect-commits"),
    ]


def _first_rewrite(_rng: Random) -> list[Fault]:
    """A member acknowledges during the rewrite that follows ``appendonly yes``."""
    return [
        Fault(0, "appendonly-no", (1,)),
        Fault(100, "partition", (2,)),
        Fault(100, "appendonly-yes", (1,), 2000),
        Fault(1500, "expect-commits"),
    ]


def _stalled_streams(rng: Random) -> list[Fault]:
    """A replica connects anew if its master is heard on the bus, and not on the link."""
    return [
        Fault(rng.randrange(300), "stall-streams", (0,), 6000),
        Fault(3000, "expect-commits"),
    ]


def _returning_member(_rng: Random) -> list[Fault]:
    """A master removes a member that has left only if the other members can commit that."""
    return [
        Fault(0, "cut-link", (0, 2)),
        Fault(1600, "leave-shard", (1,)),
        Fault(3500, "join-shard", (1, 0)),
        Fault(6500, "expect-commits"),
    ]


def _reset_member(_rng: Random) -> list[Fault]:
    """A member that CLUSTER RESET has emptied does not continue from the last write of the shard."""
    return [
        Fault(300, "only-read", _ALL),
        Fault(300, "set-sync-delay", _ALL, 2),
        Fault(500, "reset-and-meet", (2,)),
        Fault(1000, "kill-all", (0, 1)),
        Fault(1000, "start", (0, 1)),
        Fault(3000, "master-first"),
        Fault(3000, "join-shard", (2, 0)),
    ]


def _master_behind_its_marks(_rng: Random) -> list[Fault]:
    """A restarted master takes a new replication id, because a member has marks that its file lacks."""
    return [
        Fault(0, "cut-link", (0, 1)),
        Fault(300, "only-read", _ALL),
        Fault(1500, "cut-power", (0, 1)),
        *[Fault(1500, kind) for kind in ("mend", "only-read")],
        Fault(1500, "partition", (2,)),
        Fault(1500, "start", (0, 1)),
        Fault(2500, "mend"),
        Fault(3000, "expect-whole-stream", (2,)),
    ]


def _renamed_replicas(rng: Random) -> list[Fault]:
    """A replica that has changed its replication id counts again."""
    return [Fault(rng.randrange(300), "rename-history", (1, 2)), Fault(3000, "expect-commits")]


def _forgotten_replica(_rng: Random) -> list[Fault]:
    """The link of a forgotten replica does not keep a master from stepping down."""
    return [Fault(0, "forget", (0, 2)), Fault(500, "kill-all", (1,)), Fault(3000, "expect-resigned", (0,))]


# -- the end of durable writes, and a new beginning -----------------------------------------------------
# In a cluster of three shards, nodes 4 and 7 are the replicas of node 1.


def _unaware_candidate(_rng: Random) -> list[Fault]:
    """The other masters do not elect a replica that has missed the beginning of durable writes."""
    return [
        Fault(0, "end-durable-writes", (1,)),
        Fault(1000, "switch-and-cut", (1, 4), 1),
        Fault(1800, "partition", (1,)),
        Fault(5500, "expect-replica", (4,)),
    ]


def _suspected_replica(_rng: Random) -> list[Fault]:
    """Durable writes do not begin while a replica is away."""
    return [
        Fault(0, "end-durable-writes", (1,)),
        Fault(500, "partition", (4,)),
        Fault(510, "begin-durable-writes", (1,)),
        Fault(2500, "expect-ordinary", (1,)),
    ]


def _recorded_end(_rng: Random) -> list[Fault]:
    """The end of durable writes outlasts a restart with a configuration file that says yes."""
    return [
        Fault(0, "end-durable-writes", (1,)),
        *[Fault(500, kind, (1,)) for kind in ("kill-all", "start")],
        Fault(4000, "expect-ordinary", (1,)),
    ]


def _half_stored_end(_rng: Random) -> list[Fault]:
    """Durable writes do not end while a member has not stored the end."""
    return [Fault(0, "switch-and-cut", (1, 4), 0), Fault(1000, "expect-durable", (1, 7))]


def _crossed_masters(rng: Random) -> list[Fault]:
    """A master has ended its shard. The members have not heard of that, and elect a successor. One remains."""
    return [
        Fault(0, "only-read", _ALL),
        Fault(300, "end-durable-writes-now", (0,)),
        Fault(420, "begin-durable-writes", (0,)),
        Fault(450, "failover-force", (1,)),
        Fault(rng.randrange(700, 1000), "mend"),
    ]


def _early_taker(_rng: Random) -> list[Fault]:
    """A new replica does not take over by the rules of Redis before it has joined the shard."""
    return [
        Fault(0, "leave-shard", (1,)),
        Fault(1000, "join-shard", (1, 0)),
        Fault(1000, "failover-takeover", (1,)),
        Fault(1000, "expect-replica", (1,)),
    ]


def _marks_of_next_shard(_rng: Random) -> list[Fault]:
    """A member of an ended shard acknowledges no marks of the next one, which has another id."""
    return [
        Fault(0, "forget", (1, 4)),
        Fault(100, "end-durable-writes", (1,)),
        Fault(300, "give-up-slot", (1,), _FIRST_SLOT),
        Fault(300, "begin-durable-writes", (1,)),
        Fault(600, "claim-slot", (1,), _FIRST_SLOT),
    ]


def _second_shard(_rng: Random) -> list[Fault]:
    """A node that has left an ended shard, and gets its first slot later, begins a shard with another id."""
    return [
        Fault(0, "end-durable-writes", (1,)),
        Fault(300, "leave-shard", (4,)),
        Fault(1000, "begin-durable-writes", (1,)),
        Fault(1500, "join-shard", (5, 4)),
        Fault(2000, "give-up-slot", (1, 4), _FIRST_SLOT),
        Fault(2700, "claim-slot", (4,), _FIRST_SLOT),
        Fault(3200, "begin-durable-writes", (4,)),
        Fault(4700, "expect-own-shard", (4,)),
    ]


def _master_in_other_shard(_rng: Random) -> list[Fault]:
    """A member that has missed a failover does not follow its former master, which now leads another shard."""
    return [
        Fault(0, "partition", (2,)),
        Fault(100, "failover", (4,)),
        *[Fault(400, "cut-link", (4, node)) for node in (0, 1, 3, 5)],
        Fault(2200, "join-shard", (0, 1)),  # Only a shard that has stopped lets a needed member go.
        Fault(3000, "failover-force", (0,)),
        Fault(3400, "mend"),
        Fault(3400, "cut-link", (2, 4)),
        Fault(5000, "mend"),
        Fault(8000, "expect-majority", (2, 4)),
    ]


# -- epochs ---------------------------------------------------------------------------------------------


def _unheard_epoch(rng: Random) -> list[Fault]:
    """A master outbids the config epoch of its predecessor, of which its voters had not heard."""
    return [
        Fault(0, "partition", (0, 1)),
        Fault(0, "take-epochs", (0, 1), 2),
        Fault(rng.randrange(500, 600), "failover-force", (2,)),
        Fault(rng.randrange(1200, 2000), "mend"),
    ]


def _scenario(
    text: str,
    stories: list[Story],
    cluster: Cluster,
    load_ms: int = 0,
    duration_ms: int = 3000,
    **settings: int | bool | str,
) -> Scenario:
    def plan(rng: Random, _cluster: Cluster, _duration_ms: int) -> list[Fault]:
        return rng.choice(stories)(rng)

    return Scenario(text, plan, _SETTINGS | settings, (load_ms,), cluster, duration_ms=duration_ms)


STORIES: Final = {
    "durable-takeovers": _scenario(
        "TAKEOVER reaches a node that lags, loads, votes or stands still",
        [_lagging_taker, _stopped_taker, _voting_taker, _loading_rival, _loading_taker, _early_taker, _busy_member],
        Cluster(1, 2),
        2500,  # A load and a ballot outlast the hearing, which only Valkey's dialect can shorten.
        compatible_with=VALKEY_9_1,
        cluster_node_timeout=15_000,
    ),
    "durable-splits": _scenario(
        "members take over alone, or are forgotten",
        [
            _two_takers,
            _empty_only_member,
            _forgotten_replica,
            _crossed_masters,
            _cut_off_majority,
            _richer_member,
            _removed_master,
        ],
        Cluster(1, 2),
    ),
    "durable-files": _scenario(
        "members start from files that are outdated or cut off",
        [_restored_file, _truncated_file, _changed_dir, _snapshot_without_position],
        Cluster(1, 2),
        100,
        1400,
        cluster_node_timeout=500,
        rdbchecksum=False,
        enable_protected_configs=True,
    ),
    "durable-disks": _scenario("the master's disk fails", [_bad_master], Cluster(1, 2), cluster_node_timeout=15_000),
    "durable-lags": _scenario(
        "the master fails while a member lags",
        [_lagging_member],
        Cluster(1, 2),
        cluster_node_timeout=15_000,
        repl_backlog_size=16 << 10,
    ),
    "durable-returns": _scenario(
        "writes go on soon after a majority is back",
        [
            _restarted_replicas,
            _urgent_copies,
            _first_rewrite,
            _stalled_streams,
            _returning_member,
            _reset_member,
            _renamed_replicas,
        ],
        Cluster(1, 2),
        cluster_node_timeout=15_000,
    ),
    "durable-histories": _scenario(
        "a restarted master meets a member that has more of its former stream",
        [_master_behind_its_marks],
        Cluster(1, 2),
    ),
    "durable-beginnings": _scenario(
        "a replica misses the end of durable writes, or their new beginning",
        [_unaware_candidate, _suspected_replica, _marks_of_next_shard, _second_shard, _recorded_end, _half_stored_end],
        Cluster(3, 2),
        cluster_require_full_coverage=False,
    ),
    "durable-leavers": _scenario(
        "a replaced master is elected in another shard",
        [_master_in_other_shard],
        Cluster(2, 2),
        cluster_require_full_coverage=False,
    ),
    "durable-epochs": _scenario(
        "only a minority has heard of a master's last epoch",
        [_unheard_epoch],
        Cluster(1, 4),
        cluster_node_timeout=15_000,
    ),
}
