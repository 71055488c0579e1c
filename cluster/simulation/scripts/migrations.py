"""Scenarios for atomic and key-by-key slot migration. ``slot0`` moves from the shard of node0 to that of node1."""

from typing import Final

from cluster.simulation.scenario import Scenario
from cluster.simulation.tables.operations import USUAL_STATES

_SYNCED: Final = "set appendfsync always"
_SAVE_POINTS: Final = "set appendonly no"
_ORDINARY: Final = "cluster 2 2 1; clients log; burst 100; wait 150"
_THREE_PAIRS: Final = f"{_SYNCED}; cluster 2 2 2; clients log; burst 100; wait 150"
_DURABLE: Final = "cluster 3:yes 3:yes; clients log; burst 100; wait 150"
_SAVED: Final = f"{_SAVE_POINTS}; {_ORDINARY}; send nodes SAVE"
_MOVE: Final = "migrate node1 slot0"
_CRASH: Final = "kill {0}; start {0}"
_FILL: Final = "for n = 1, 38 do redis.call('SET', KEYS[1] .. n, string.rep('x', 65536), 'EX', 7200) end"

_SCRIPTS: Final = (
    f"""# The source keeps its keys until the target's replicas have them.
    {_SYNCED}; {_ORDINARY}; {_MOVE}; until-move import:receiving; hold-back target stream 800; expect-moved""",
    f"""# The source's successor knows the move, and begins another attempt.
    {_SYNCED}; {_ORDINARY}; {_MOVE}; until-move export:replicating; kill source; expect-moved 6000
    expect-log node3 "This master has resumed the migration" 0""",
    f"""# A durable source sends no grant that its majority lacks.
    {_DURABLE}; {_MOVE}; until-move export:paused; cut source replicas-of-source; wait 700; kill source; wait 2000""",
    f"""# A durable target confirms no claim that its majority lacks.
    {_DURABLE}; {_MOVE}; until-move import:requested; cut target replicas-of-target; wait 200; kill target
    wait 2000""",
    f"""# The source's successor asks the target for the outcome of a grant.
    {_DURABLE}; {_MOVE}; until-move export:recording-grant; hold-back target moves 1000; wait 700; kill source
    expect-moved""",
    f"""# A former source follows a successor that has other slots.
    {_SYNCED}; {_ORDINARY}; skew-links 300; {_MOVE}; until-move export:granted; send source CLUSTER BUMPEPOCH
    send replica-of-source CLUSTER FAILOVER TAKEOVER; kill source; wait 2000""",
    f"""# A target whose grant is lost takes the slots when the source asks.
    {_DURABLE}; {_MOVE}; until-move export:recording-grant; hold-back source moves 1000; until-move export:granted
    reset-moves source; expect-moved""",
    f"""# A source whose answer is lost asks again, and does not take the slots back.
    {_DURABLE}; {_MOVE}; until-move export:recording-grant; hold-back target moves 1000; wait 500; reset-moves source
    expect-moved""",
    f"""# The source takes no writes to the slots during the switch.
    {_SYNCED}; {_ORDINARY}; {_MOVE}; until-move export:paused; hold-back target moves 500; expect-moved
    expect-no-log node0 "is being retried"
    """,
    f"""# A target that is flushed before the grant arrives denies it, and the source takes the slots back.
    {_DURABLE}; writes off; {_MOVE}; until-move export:recording-grant; hold-back source moves 1200; wait 50
    flush target; expect-log node1 "Data was flushed" 100""",
    f"""# FLUSHALL at the source ends the move.
    {_DURABLE}; child-time 400; {_MOVE}; until-move export:snapshotting; flush source
    expect-log node0 "Data was flushed" 100""",
    f"""# A target that restarts with a part of the keys deletes them, and accepts the next attempt.
    {_SYNCED}; {_ORDINARY}; {_MOVE}; until-move export:replicating; hold-back source moves 300
    until-move import:waiting-for-paused; {_CRASH.format("target")}; expect-moved""",
    f"""# The source keeps its keys until the target has synced its append-only file.
    {_ORDINARY}; {_MOVE}; until-move export:deleting; cut-power shard1; start shard1""",
    f"""# A target that is replaced just before its claim follows a successor that has more slots.
    {_SYNCED}; {_ORDINARY}; {_MOVE}; until-move import:requested; partition node1; send node4 CLUSTER FAILOVER FORCE
    expect node4 master 500; expect-moved; repair-network; expect node1 not-master 2000""",
    f"""# A source that loses power after its grant gives the slots away again.
    {_ORDINARY}; {_MOVE}; until-move import:confirming; cut-power source; start source; expect-moved""",
    f"""# The successor of a target takes the slots that its former master has claimed.
    {_SYNCED}; {_ORDINARY}; {_MOVE}; until-move import:claimed; send node4 CLUSTER FAILOVER TAKEOVER
    wait 3000; expect replica1 not-master""",
    f"""# The same holds if the grant is still under way.
    {_SYNCED}; {_ORDINARY}; {_MOVE}; until-move export:granted; send node4 CLUSTER FAILOVER TAKEOVER
    wait 3000; expect replica1 not-master""",
    f"""# A shard configuration keeps the slots of a grant that no majority has.
    {_SYNCED}; {_DURABLE}; {_MOVE}; until-move export:paused; hold-back source stream 1000
    until-move export:recording-grant; cut-power shard0; child-time 400; start node0 node2
    until-move export:resuming; start node4; wait 100; kill node0; wait 2000""",
    f"""# After the grant, the source waits only a node timeout for a replica that does not catch up.
    {_SYNCED}; {_ORDINARY}; writes off; {_MOVE}; until-move export:recording-grant; hold-back source moves 1000
    until-move export:granted; hold-back source stream 6000; flush target; wait 1000; expect-service slot0 3000
    reset-links source data""",
    f"""# A shard that returns with data files from before the move deletes the moved keys.
    {_SYNCED}; {_ORDINARY}; name shard0 =old; copy-folder old; {_MOVE}; expect-moved; wait 50
    kill old; put-back old data; start old""",
    f"""# So does a source that returns from its own older snapshot.
    {_SAVED}; {_MOVE}; expect-moved; {_CRASH.format("node0 node3")}""",
    f"""# A source whose snapshot is older than its grant asks the target.
    {_SAVED}; {_MOVE}; until-move import:confirming; {_CRASH.format("node0 node3")}; expect-moved
    expect-log node0 "Asking the target whether it has the keys" 0""",
    f"""# The source takes the slots back if the target has lost the keys, also from an older snapshot.
    {_SAVED}; {_MOVE}; until-move import:confirming; {_CRASH.format("target")}; until-move export:resuming
    {_CRASH.format("source")}""",
    f"""# A target with save points saves after the switch, also if it has a replica.
    {_SAVED}; {_MOVE}; expect-moved; {_CRASH.format("node1")}""",
    f"""# A target that crashes before that save gets the keys again.
    {_SAVED}; {_MOVE}; until-move import:confirming; {_CRASH.format("target")}; expect-moved 8000""",
    f"""# A follower outside the cluster does not stand in for a replica of the target.
    {_SYNCED}; {_ORDINARY}; follow node1; until follower in-sync; {_MOVE}; until-move import:receiving
    hold-back target stream 800; expect-moved""",
    f"""# A full cache evicts its own keys for those of the move, which keep their expiry times.
    {_SAVE_POINTS}; set save ''; set maxmemory 2500kb; set maxmemory-policy volatile-ttl
    cluster 1 1; clients sessions; burst 100; wait 150; writes off; send node1 EVAL "{_FILL}" 1 {{a}}
    send node0 SETRANGE {{b}}large 200000 x; migrate node1 every-slot; expect-moved""",
    f"""# The target gets the libraries that it lacks, keeps its own, and gets the writes during the snapshot.
    {_SAVED}; load-library node0 0; load-library node0 1; wait 5; load-library node1 2; child-time 200
    {_MOVE}; wait 50; load-library node0 2; expect-moved""",
    f"""# A source that returns from a snapshot with its grant ends the move again.
    {_SAVED}; {_MOVE}; until-move export:granted; send source BGSAVE; expect-moved; {_CRASH.format("node0")}""",
    f"""# A rewritten append-only file has the entry of an import beside its keys.
    {_SYNCED}; set aof-use-rdb-preamble no; {_ORDINARY}; {_MOVE}; until-move export:replicating
    hold-back source moves 500; until-move import:waiting-for-paused; send target BGREWRITEAOF; wait 250
    {_CRASH.format("target")}; expect-moved""",
    f"""# So has a snapshot that a replica loads before it takes over.
    {_SYNCED}; {_ORDINARY}; {_MOVE}; until-move export:replicating; hold-back source moves 2000
    until-move import:waiting-for-paused; new-history target; wait 1300
    send replica-of-target CLUSTER FAILOVER FORCE; expect-moved""",
)

_DURING_FAILOVER: Final = (
    f"""# A target claims an imported slot under a new epoch, and masters with the same epoch take different ones.
    {_THREE_PAIRS}; kill node2; move-keys node1 slot0; wait 0..300; move-keys node0 slot2; expect-service slot4 5000
    wait 100; send node0 node1 CLUSTER BUMPEPOCH""",
    f"""# A claim from before a move does not undo it, although it arrives later and has the greater epoch.
    {_THREE_PAIRS}; kill node1; stall-links node0 bus 450; send node0 CLUSTER BUMPEPOCH; wait 300
    move-keys node2 slot0; expect-service slot2 5000""",
    f"""# Slots move in both directions while old messages overtake new ones.
    {_THREE_PAIRS}; kill node2; skew-links 300; move-keys node1 slot0; move-keys node0 slot2; wait 10|100|500
    move-keys node1 slot1; move-keys node0 slot3; expect-service slot4 6000""",
)

_HALF_MOVED: Final = (
    f"""# The target of an open slot accepts the successor of its owner.
    {_THREE_PAIRS}; open-slot node1 slot0; wait 0..500; kill|partition node0; expect node3 serving 6000; heal
    move-keys node1 slot0""",
    f"""# The successor finishes the move while the former owner is down.
    {_THREE_PAIRS}; open-slot node1 slot0; wait 0..500; kill node0; expect node3 serving 6000; move-keys node1 slot0""",
)

_RESTORED: Final = f"""{_THREE_PAIRS}; name node0 node1 =both; copy-folder both; move-keys node1 slot0; wait 500"""
_OLD_BACKUPS: Final = (
    f"""# The target has forgotten the slot, and the source gets it back.
    {_RESTORED}; kill both; put-back both; start node1; wait 200..400; start node0""",
    f"""# A message under the target's old epoch frees no slot. Its replica knows of the move, and takes over.
    {_RESTORED}; delay UPDATE 1000; kill both; put-back both; start node1; wait 200..400; start node0; wait 500
    kill node1; repair-network; expect-moved""",
)

_PLAIN: Final = "three-shards lone-third two-replicas"
_MIXED: Final = "mixed-shards durable-beside-lone"
_SHAPES: Final = f"{_PLAIN} {_MIXED} two-durable-shards"
_MOVES: Final = "whole-move long-move there-and-back cancelled-move"
_PASSING_FAULTS: Final = (
    "kill sigterm power-cut crash-in-a-call shard-crash freeze lagging-replica partition broken-links held-back-link "
    "failover-in-a-move bumped-epoch"
)
"""The faults after which a move goes on by itself."""

SCENARIOS: Final[dict[str, Scenario]] = {
    "moves-once": Scenario(
        "faults hit an atomic slot migration, which must succeed",
        only=f"{_SHAPES} aof-always aof-everysec snapshots sure-move {_PASSING_FAULTS}",
    ),
    "moves-last": Scenario(
        "a shard gives away all slots, and follows them",
        (
            f"""# The nodes of the source stay together until the move has ended.
            {_SYNCED}; cluster 2 2 1 1; clients log; migrate node1 every-slot; until-move {USUAL_STATES}
            name source|target|replica-of-source =x; kill|cut-power|freeze|partition x; wait 20|300|1500; heal
            expect-moved""",
        ),
    ),
    "moves-plain": Scenario(
        "atomic slot migrations between ordinary shards, with faults in each state", only=f"{_PLAIN} {_MOVES}"
    ),
    "moves-everysec": Scenario("the same with appendfsync everysec", only=f"{_PLAIN} aof-everysec {_MOVES}"),
    "moves-durable": Scenario("the same between durable shards", only=f"two-durable-shards {_MOVES}"),
    "moves-mixed": Scenario("the same between ordinary and durable shards", only=f"{_MIXED} {_MOVES}"),
    "moves-drain": Scenario("shards give away all slots, and get them back", only=f"{_SHAPES} drain"),
    "moves-flush": Scenario("FLUSHALL hits atomic slot migrations", only=f"{_SHAPES} flushed-move"),
    "moves-forget": Scenario(
        "masters forget their peers",
        only="three-shards two-durable-shards forgetful-move",
        beginning="set cluster-blacklist-ttl 2",
    ),
    "moves-takeover": Scenario("takeovers hit atomic slot migrations", only=f"{_PLAIN} whole-move impatient-operator"),
    "moves-rules": Scenario(
        "short scripts that each need one rule of atomic slot migration",
        _SCRIPTS,
        beginning="set cluster-allow-replica-migration no",
    ),
    "reshard-during-failover": Scenario(
        "slots move while another master is replaced",
        _DURING_FAILOVER,
        beginning="set cluster-require-full-coverage no",
    ),
    "half-moved-slot": Scenario("a master fails while one of its slots moves", _HALF_MOVED),
    "old-backups": Scenario("two masters start from backups that are older than a slot migration", _OLD_BACKUPS),
}
