"""The scripts about CLUSTER FAILOVER TAKEOVER, and about shards that have split."""

from typing import Final

from cluster.simulation.scenario import Scenario
from cluster.simulation.scripts.durable.setup import PATIENT, VALKEY, beginning

_TAKE_OVER: Final = "send node1 CLUSTER FAILOVER TAKEOVER"
_NO_TAKEOVER: Final = "expect-no-log all 'taking over without'"
_SHORT_HEARING: Final = "send all CONFIG SET cluster-manual-failover-timeout 600"

_TAKEOVERS: Final = (
    f"""# A replica does not take over while a member with more data answers.
    cut node0 node1; burst 300; wait 300; {_TAKE_OVER}; wait 2300; {_NO_TAKEOVER}""",
    f"""# The time in which a taker stands still does not count for the hearing.
    partition node1; wait 100; {_TAKE_OVER}; wait 100..200; freeze node1 2000
    wait 2600; repair-network; wait 1000; {_NO_TAKEOVER}""",
    f"""# A taker asks the members also while it waits for the outcome of a vote.
    {_SHORT_HEARING}; writes off; wait 400
    send node2 CLUSTER FAILOVER FORCE; until node2 leading; partition node2
    {_TAKE_OVER}; wait 1000; {_NO_TAKEOVER}; writes on""",
    f"""# A member that loads a snapshot answers a taker as a node with data.
    {_SHORT_HEARING}; load-time node2 1200; cut node0 node1; burst 300; wait 300
    new-history node0; until node2 loading; cut-power node0
    {_TAKE_OVER}; wait 1000; {_NO_TAKEOVER}""",
    f"""# A node does not take over during a load. It accepts the command only while it syncs the snapshot.
    send all CONFIG SET cluster-manual-failover-timeout 1200; load-time node1 2500
    new-history node0; slow-disk node1 1000; until node1 received; repair-disk node1; partition node1
    {_TAKE_OVER}; wait 3000; {_NO_TAKEOVER}""",
    f"""# A new replica does not take over by the rules of Redis before it has joined the shard.
    send node1 CLUSTER REPLICATE NO ONE; wait 1000
    send node1 CLUSTER REPLICATE id:node0; {_TAKE_OVER}; expect node1 not-master""",
    f"""# No node takes over while the port of an unresponsive member accepts connections.
    freeze node2; cut-power node0; wait 100; {_TAKE_OVER}; wait 2500; {_NO_TAKEOVER}""",
)
_SPLITS: Final = (
    """# Takers that know nothing of each other find each other by their claims.
    writes off; wait 100; cut-power node0
    reject node1  # After a partition, TCP would deliver the takers' old notes.
    send node1 node2 CLUSTER FAILOVER TAKEOVER; expect node1 node2 leading 2700; wait 300
    repair-network; expect-commits node1 node2 3000; writes on""",
    f"""# The only member does not elect itself after a start without its data.
    writes off; wait 100; partition node1; {_TAKE_OVER}; expect node1 leading 2500; wait 100
    kill node1; copy-folder node1; erase node1 data; start node1; wait 1400; expect node1 not-leading
    kill node1; put-back node1; writes on""",
    """# The link of a forgotten replica does not keep a master from stepping down.
    send node0 CLUSTER FORGET id:node2; wait 300; kill node1; expect node0 resigned 2500
    start node1; introduce node2""",
    """# A master ends its shard and begins another one. The members miss that, and elect a successor. One remains.
    writes off; wait 100; switch node0 no; until node0 ordinary; partition node0
    wait 120; switch node0 yes; wait 30; send node1 CLUSTER FAILOVER FORCE; wait 250..550; writes on""",
    f"""# After a takeover, a node returns to a majority that was only partitioned.
    partition node1; {_TAKE_OVER}; expect node1 leading 2500; wait 200..800
    repair-network; expect node1 not-leading 3000""",
    f"""# A member with more data does not join a taker.
    partition node1; {_TAKE_OVER}; burst 300; expect node1 leading 2500
    kill node0 node2; repair-network; start node0; wait 1800; expect node0 not-in-sync; start node2""",
    """# A master that was removed while it was down gives up its slots.
    kill node0; expect-commits node1 node2 2500; send node1 node2 CLUSTER FORGET id:node0; wait 100
    start node0; wait 100; expect node0 not-master 1400; introduce node0""",
)

SCENARIOS: Final = {
    "durable-takeovers": Scenario(
        "TAKEOVER reaches a node that lags, loads, votes or is paused",
        _TAKEOVERS,
        beginning=beginning(PATIENT, VALKEY),
    ),
    "durable-splits": Scenario(
        "members take over alone, or are forgotten", _SPLITS, beginning=beginning("set cluster-blacklist-ttl 3")
    ),
}
