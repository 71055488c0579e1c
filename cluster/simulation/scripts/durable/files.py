"""The scripts about the files of members, and about the votes of members that have lost writes."""

from typing import Final

from cluster.simulation.scenario import Scenario
from cluster.simulation.scripts.durable.setup import PATIENT, WITHOUT_FILES, beginning

_LAG: Final = "cut node0 node2; burst 300 40; wait 300"
"""Only node1 gets the master's writes."""
_NO_WITNESS: Final = "start node1; wait 1800; expect node1 node2 not-leading"
"""node1 has lost those writes, and the master is partitioned, so the two replicas must not elect a master."""

_WITNESSES: Final = (
    f"""# A member that starts without its data is no witness.
    {_LAG}; partition node0; cut-power node1; erase node1 data; wait 0..300; {_NO_WITNESS}""",
    """# A master that starts without its data does not go on as the master.
    kill node0; erase node0 data; start node0; burst 300; expect-commits node1 node2 2000""",
)
_STORAGE: Final = (
    """# A member that has failed a command acknowledges nothing until its next full sync.
    cut node0 node2; writes off; wait 100; misspell node1 APPEND; writes on; burst 500
    expect-log node1 'has failed here' 500; expect-commits node0 2500; cut-power node0; repair-network; wait 1000""",
    """# A member that has failed a command disconnects its own replica, which would seem to be in sync.
    follow node1; wait 300; writes off; wait 100; misspell node1 APPEND; writes on; burst 500
    expect-log node1 'has failed here' 500; unfollow follower""",
)
_FILES: Final = (
    f"""# A member whose files are older than its last shutdown is no witness, even without its last recorded sync.
    copy-folder node1; {_LAG}; partition node0; stop node1; lose-unsynced node1; put-back node1 data; {_NO_WITNESS}""",
    f"""# A member whose file ends before its last sync is no witness, whether or not it ends inside a command.
    {_LAG}; partition node0; kill node1; cut-at-bookmark node1 node2 0|50; {_NO_WITNESS}""",
    """# A member keeps its old file until its new data has a position. A snapshot can come without one.
    misspell node1 node2 durable-bookmark; new-history node0; until node1 node2 loading; cut-power node0
    wait 600; cut-power node1 node2; start node1 node2; expect-commits node1 node2 3000""",
)
_BLACKOUTS: Final = (
    """# A majority with synced files serves without the third member.
    burst 400 40; wait 200..400; cut-power all; wait 100; name any-node =late
    start all; kill late; expect-commits all 3500""",
    """# A member whose disk fails acknowledges nothing.
    break-disk node1|node0 node2; burst 400; wait 200..900; cut-power all; repair-disk all; wait 100
    start node1 node2; expect-commits node1 node2 3500""",
    """# Restarted members continue the stream only from a place that names exactly their data.
    cut-power all; start all; heal; cut master0 replica0; burst 300 40; wait 300
    cut-power all; repair-network; start all; expect-commits all 3500""",
)
_FULL_SYNCS: Final = (
    """# A snapshot carries its position, so the replicas can elect a master as soon as they have loaded it.
    load-time node1 node2 300; new-history node0; until node1 node2 loading; cut-power node0
    expect-commits node1 node2 3500""",
    """# A member with a write behind its last bookmark does not continue the stream.
    partition node0; burst 200 40; wait 200; cut-power node0; cut-at-bookmark node0 node1
    expect-commits node1 node2 2500""",
)
_DISKS: Final = """# A master whose disk fails resigns, and counts again after the repair.
    fill-disk|break-disk node0; burst 300; expect-commits node1 node2 1500
    repair-disk node0; wait 2000; name replicas0 =others; partition master0; expect-commits others 3000"""

SCENARIOS: Final = {
    "durable-witness": Scenario("the replica with the latest writes loses them", _WITNESSES, beginning=beginning()),
    "durable-storage": Scenario("a replica fails a command", _STORAGE, beginning=beginning()),
    "durable-files": Scenario(
        "members start from outdated or truncated files",
        _FILES,
        beginning=beginning("set rdbchecksum no; load-time 100"),
    ),
    "durable-blackout": Scenario(
        "a whole durable shard loses power, and its configuration has no persistence",
        _BLACKOUTS,
        beginning=beginning(WITHOUT_FILES),
    ),
    "durable-full-syncs": Scenario(
        "a master loses power during full syncs and writes", _FULL_SYNCS, beginning=beginning()
    ),
    "durable-disks": Scenario("the master's disk fails", (_DISKS,), beginning=beginning(PATIENT)),
}
