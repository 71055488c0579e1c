"""The scenarios in which racks, links and disks of ordinary shards fail, or operators swap roles.

``cluster 2 1 1`` is the smallest cluster that can elect: node3 replicates node0, and node1 and node2 vote.
"""

from typing import Final

from cluster.simulation.scenario import Scenario

CLIENTS: Final = "clients log; burst 200; wait 300"
ONE_REPLICA: Final = f"cluster 2 1 1; {CLIENTS}"
TWO_REPLICAS: Final = f"set cluster-allow-replica-migration no; cluster 3 1 1; {CLIENTS}"
_CACHE: Final = "set appendonly no; set save ''"

_SWITCH_FAILURE: Final = """
    # A master without a majority stops. Later it waits until the voters have named its successor.
    cluster 2 2 1; clients log; burst 200; wait 300
    partition node0 node4; burst 200; wait 1600
    expect node0 not-serving 400; expect node3 serving 2000; burst 600 30; wait 600
    repair-network; cut node0 node3; delay UPDATE 400; wait 350
    expect node0 not-serving; expect node0 not-master 2000
"""
_PARTIAL_PARTITION: Final = """
    # A master reaches only the replicas of other shards. Their news of the majority does not keep it serving.
    set cluster-node-timeout 6000; set cluster-allow-replica-migration no; cluster 2 4 4; clients log; wait 1000..4000
    cut node0 masters replicas0 both|outbound|inbound; wait 8500; burst 1500 100; wait 1500
    expect node0 not-serving
"""
_RESTART_WITHOUT_NETWORK: Final = f"""
    # After its start, a master serves only when a majority has answered.
    set cluster-node-timeout 4000; {ONE_REPLICA}
    kill node0; expect node3 serving 1500
    partition node0; start node0; until node0 ready 5000; burst 2700 300; wait 2700; expect node0 not-serving
"""
_FROZEN_AND_REPLACED: Final = """
    # A master that has stood still for a node timeout asks a majority before it serves.
    freeze node0; partition node0; expect node3 serving 3500; wait 0..1000
    thaw node0; burst 200; wait 20; expect node0 not-serving; wait 200
"""
_FROZEN_FOR_A_WHILE: Final = """
    # A master wakes before, during or after the election of its successor.
    freeze node0; wait 800..2200; thaw node0; burst 600; wait 600
"""
_CUT_REPLICA: Final = """
    # The suspicions of a replica and of one master replace no master.
    cut node0 node1 node3; wait 3000; repair-network; wait 100..1000
    cut node0 node1; wait 100..2000; expect-no-loss
"""
_BROKEN_STREAM: Final = """
    # A replica continues behind the last whole command that it has run.
    clients pipelines; slow-down 100
    burst 200; wait 400; reset-links node0 data
    burst 200; wait 600..1000; reset-links node0 data
    burst 200; wait 600..1000; reset-links node0 data
    expect-no-loss; expect-no-log node3 'Protocol error'
"""
_LAGGING_SUCCESSOR: Final = """
    # The master pauses its writes, and the replica waits for all earlier ones.
    stall-links node3 data 500; delay FAILOVER_AUTH_ACK 200; burst 900 40; wait 100
    send node3 CLUSTER FAILOVER; expect-log node3 'manual failover can start' 1000
    stall-links node3 data 500; expect node3 master 1000; expect-no-loss
"""
_SWAP: Final = "skew-links 50|300; burst 300; wait 200; send replica0 CLUSTER FAILOVER; wait 1200"
_OVERTAKING_MESSAGES: Final = f"""
    # A message from before a failover undoes nothing when it arrives late on the other link.
    {_SWAP}; {_SWAP}; {_SWAP}; expect-no-loss
"""
_DOUBLE_TAKEOVER: Final = """
    # Two masters with one epoch take no slots from each other, until one of them has a greater epoch.
    kill node0; wait 100..400; skew-links 5|50; send node3 node4 CLUSTER FAILOVER TAKEOVER; burst 500; wait 1000
"""
_STALE_FAIL_FLAGS: Final = """
    # A FAIL flag in nodes.conf is no reason for an election.
    delay FAILOVER_AUTH_REQUEST 6000; kill node0; expect-log node3 'Starting a failover election' 2000
    wait 0..300; kill all; repair-network
    start any-node; wait 0..100; start any-node; wait 0..100; start all; expect-no-loss
"""
_LOST_CACHE: Final = f"""
    # Even in a cache, only an operator promotes an empty replica.
    {_CACHE}; cluster 2|3 1 1; {CLIENTS}
    name replicas0 =successors; kill node0 successors; erase successors data; wait 100..500; start successors
    wait 6000; expect successors not-master; send node3 CLUSTER FAILOVER FORCE; expect-service slot0 3000
"""
_HALF_LOST_CACHE: Final = f"""
    # An empty replica of a cache waits for one with data.
    {_CACHE}; {TWO_REPLICAS}
    freeze node4; kill node0 node3; erase node3 data; wait 100; start node3
    wait 3000; expect node3 not-master; thaw node4; expect node4 serving 8000
"""
_DISK_FULL: Final = """
    # A node that cannot save an epoch neither votes nor asks for votes. The election succeeds after the repair.
    name node1|node3 =full; fill-disk|break-disk full; send full BGSAVE|BGREWRITEAOF; wait 0..500
    kill node0; wait 1000..2000; repair-disk full; expect node3 master 8000
"""

SCENARIOS: Final = {
    "rack-loss": Scenario(
        "a rack loses power: a master and a replica", only="three-shards lone-third rack-loss no-operation"
    ),
    "switch-failure": Scenario("a rack is partitioned while its clients keep writing", (_SWITCH_FAILURE,)),
    "partial-partition": Scenario("a master reaches other replicas, but no majority of masters", (_PARTIAL_PARTITION,)),
    "restart-without-network": Scenario(
        "a master was replaced, and starts again without a network", (_RESTART_WITHOUT_NETWORK,)
    ),
    "frozen-master": Scenario(
        "a master's process is paused for a few seconds",
        (_FROZEN_AND_REPLACED, _FROZEN_FOR_A_WHILE),
        beginning=ONE_REPLICA,
    ),
    "flapping-link": Scenario(
        "a master's connections to its replica and to another master come and go",
        (_CUT_REPLICA, _BROKEN_STREAM),
        beginning=ONE_REPLICA,
    ),
    "manual-failovers": Scenario(
        "a master and its replica swap their roles, and some links are slower than others",
        (_OVERTAKING_MESSAGES, _LAGGING_SUCCESSOR),
        beginning=ONE_REPLICA,
    ),
    "double-takeover": Scenario(
        "an operator lets two replicas take over the same master", (_DOUBLE_TAKEOVER,), beginning=TWO_REPLICAS
    ),
    "stale-fail-flags": Scenario(
        "the whole cluster is restarted after a master has failed", (_STALE_FAIL_FLAGS,), beginning=ONE_REPLICA
    ),
    "lost-cache": Scenario("a cache loses a master, and its replicas come back empty", (_LOST_CACHE,)),
    "half-lost-cache": Scenario(
        "a cache loses a master, and one of its replicas comes back empty", (_HALF_LOST_CACHE,)
    ),
    "disk-full": Scenario("a disk is full or broken while a master fails", (_DISK_FULL,), beginning=ONE_REPLICA),
}
