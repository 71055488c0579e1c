"""The scripts about changes of the members."""

from typing import Final

from cluster.simulation.scenario import Scenario
from cluster.simulation.scripts.durable.setup import VALKEY, beginning

_MINORITIES: Final = (
    """# Members change one at a time, so a minority cannot shrink into a majority.
    partition node0 node1; send node0 node1 CLUSTER FORGET id:node2; wait 20; send node0 node1 CLUSTER FORGET id:node3
    wait 20; burst 300; expect-commits node2 node3 node4 3000; wait 20; look node0; wait 300
    repair-network; introduce node2 node3""",
    """# A replica shows no write that only a minority has.
    partition node0 node1; burst 200; wait 200; look node1; wait 100""",
)
_PAIRS: Final = """# A change of slots is no change of members. So the last of two members is a sufficient witness.
    partition node1; send node0 CLUSTER DELSLOTS 5000; wait 50; send node0 CLUSTER ADDSLOTS 5000; wait 100..500
    cut-power node0; erase node0 data; wait 100; start node0; repair-network; expect-commits node1 5000"""
_REPLACEMENTS: Final = (
    """# A new replica takes the place of a dead member, and does not raise the majority.
    send node3 CLUSTER REPLICATE NO ONE; wait 700; kill node2; wait 600..1200
    send node3 CLUSTER REPLICATE id:node0; wait 2000; kill node1; wait 20; expect-commits node0""",
    """# CLUSTER FORGET takes away no member that the majority needs.
    send node3 CLUSTER REPLICATE NO ONE; wait 700; kill node2; wait 500
    send node0 CLUSTER FORGET id:node1; wait 20; expect-commits node0; send node3 CLUSTER REPLICATE id:node0""",
)
_MOVED_MASTER: Final = """# A member that has missed a failover does not follow its former master into another shard.
    partition node2; wait 100; send node4 CLUSTER FAILOVER; wait 300; cut node4 node0 node1 node3 node5; wait 1800
    send node0 CLUSTER REPLICATE id:node1  # Only a shard that has stopped lets a needed member go.
    wait 800; send node0 CLUSTER FAILOVER FORCE; wait 400
    repair-network; cut node2 node4; wait 1600; repair-network; expect-commits node2 node4 3000"""

SCENARIOS: Final = {
    "durable-members": Scenario(
        "a minority of a durable shard forgets other members", _MINORITIES, beginning=beginning(shards="5:yes")
    ),
    "durable-pairs": Scenario(
        "the last of two members has missed a change of slots",
        (_PAIRS,),
        beginning=beginning(shards="2:yes"),
    ),
    "durable-replacements": Scenario(
        "dead replicas are replaced, and not forgotten", _REPLACEMENTS, beginning=beginning(VALKEY, shards="4:yes")
    ),
    "durable-moved-master": Scenario(
        "a replaced master is elected in another shard", (_MOVED_MASTER,), beginning=beginning(shards="3:yes 3:yes")
    ),
}
