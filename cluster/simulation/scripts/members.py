"""The scenarios of clusters that bootstrap themselves, and of shared users and functions."""

from typing import Final

from cluster.simulation.scenario import Scenario

_STARTS: Final = """clients strings; pace 200; meanwhile change-shared 1500
    meanwhile wait 0..300, start node0; meanwhile wait 0..300, start node1; meanwhile wait 0..400, start nodes"""
_NO_FILES: Final = "set appendonly no; set save ''"
"""Only such a shard replaces its last copy without an operator."""

_BOOTSTRAP: Final = tuple(
    script
    for members in ("3 2", "6 1", "3 0")
    for script in (
        f""" # A bootstrap survives crashes.
        list-members {members}; {_STARTS}
        meanwhile wait 0..600, crash-later node0|any-node 1..40 power|process, wait 200..800, start nodes
        wait 200..900; kill|cut-power node0|any-node; wait 200..800; end-faults; expect-whole
        """,
        f""" # A bootstrap restarts or continues when a member loses its disk.
        {f"{_NO_FILES}; " * (members == "3 0")}list-members {members}; {_STARTS}
        wait 400..1100; name node0|any-node =emptied; kill|cut-power emptied; erase emptied
        wait 20|1000; end-faults; expect-whole
        """,
        f""" # Members find each other in spite of partitions, late names and other addresses.
        list-members {members}; hide-name any-node 0..1000; slow-names 0|700; {_STARTS}
        meanwhile wait 0..600, partition|mute any-node, slow-down 3|50|300 0|0|10, wait 200..1500, repair-network
        wait 400..1300; new-address|swap-addresses node0 any-node 0|2000; end-faults; expect-whole
        """,
    )
)

_HEALING: Final = (
    """ # An empty master waits for its replica, which is away. It takes no slots, and founds no cluster.
    form 6 1; clients log; burst 200; wait 300; check
    name master0 =emptied; name replica0 =successor; stop successor; kill emptied; erase emptied; start emptied
    expect-log emptied "Cluster members: waiting for" 5000; wait 1500
    start successor; expect-whole
    """,
    """ # A durable shard replaces a member that has lost its disk, also at another address and beside a crash.
    form 3 2; clients strings; meanwhile change-shared 1500; burst 300; wait 100..400
    name any-node =emptied; new-address emptied 0|2000; erase emptied; wait 20|1000; start emptied
    wait 0..600; kill|cut-power any-node; end-faults; expect-whole; expect-no-loss
    """,
    f""" # An empty master without a replica and persistence takes its slots again, in spite of a partition.
    {_NO_FILES}; form 3 0; clients strings; meanwhile change-shared 1000; burst 300; wait 100..400
    meanwhile wait 0..500, partition|mute any-node, wait 200..1500, repair-network
    name any-node =emptied; kill|cut-power emptied; erase emptied; start emptied; expect-whole
    """,
    """ # The members of a longer list form a further shard, while the others swap their addresses.
    form 3 2; clients strings; list-members 6 2; start nodes
    wait 0..800; swap-addresses node0 any-node 0|2000; start nodes; expect-whole; expect-no-loss
    """,
    """ # Behind proxies that hide each caller, members keep their addresses, and find a new one.
    hide-callers; form 3 2; clients strings; burst 300; wait 100..400
    name any-node =moved; new-address moved 0|2000; start moved; expect-whole; expect-no-loss
    """,
    f""" # An empty master without persistence is back before the node timeout. It leaves its slots to its replica.
    {_NO_FILES}; set cluster-node-timeout 15000; form 6 1; clients log; burst 200; wait 300; writes off; check
    name master0 =emptied; name replica0 =successor; cut-power emptied; erase emptied; start emptied
    expect-whole; expect successor master; expect-no-loss
    """,
)

_SHRINKING: Final = tuple(
    f""" # Any members leave while clients write. The cluster then grows again on their old disks.
    form {members}; clients strings; pace 200; ballast 12
    meanwhile until-tool Plan, until-step 1..24, kill-tool 0..3
    shrink {names}; expect-whole; grow-again; expect-whole; expect-no-loss
    """
    for members, names in (("8 1", "node0|node1|node2|node6 node4|node7"), ("6 2", "node0|node3 node1|node4 node5"))
)

_IN_TIME: Final = tuple(
    f""" # The bootstrap waits for the last member. No repair waits for the node timeout.
    {files}list-members {count} {replicas}; start {" ".join(f"node{index}" for index in range(count - 1))}
    wait 1000..1500; start nodes; expect-whole 5000; clients strings; burst 200; wait 300
    new-address nodes; start nodes; expect-whole 5000
    name any-node =emptied; kill|cut-power emptied; erase emptied; wait 20|1000; start emptied; expect-whole 5000
    """
    for count, replicas, files in ((6, 1, ""), (3, 2, ""), (3, 0, f"{_NO_FILES}; "))
)

_LOST_SHARD: Final = f""" # The replacements of a lost shard form one shard, although early pings lack its id.
    {_NO_FILES}; form 6 1; name master0 =one; name replica0 =other; kill one other; erase one other
    meanwhile wait 0..400, start one; wait 0..400; start nodes; expect-whole 10000
    """
_IN_ZONES: Final = "; ".join(f"set node{index} availability-zone zone{index // 2}" for index in range(6))
_UPDATE: Final = "; ".join(f"stop node{index}; start node{index}; wait 2500" for index in reversed(range(6)))
_STOP_OF_ALL: Final = """form 6 1; clients log; burst 200; wait 300; writes off; check
    name master0 =late; name replica0 =successor; name master1 master2 replica1 replica2 =others"""
_LATER_WRITES: Final = "expect late serving 10000; writes on; wait 300; writes off; wait 100"

_UPDATES: Final = (
    f""" # After a rolling update, each zone has one master again.
    list-members 6 1; {_IN_ZONES}; start nodes; expect-whole; clients log; burst 200
    {_UPDATE}; expect node0 node2 node4 master 5000; expect-no-loss
    """,
    """ # The last node of a shard keeps serving after SIGTERM, until its partner is back.
    set cluster-stop-wait 60; form 6 1; clients log; burst 200; name master0 =last; name replica0 =away
    stop away; terminate last; wait 2500; expect last serving
    start away; expect last not-running 5000; expect away serving; start last; expect-no-loss
    """,
    """ # Of a durable shard, two members that get SIGTERM together stop one after the other.
    set cluster-stop-wait 60; form 3 2; clients log; burst 200; name master0 =last; name replica0 =first
    terminate first last; expect first not-running 3000; wait 1500; expect last serving
    start first; expect last not-running 5000; start last; expect-no-loss
    """,
    *(
        f""" # After a stop of all nodes, a replica replaces a master that stays away.
        set cluster-stop-wait 60; {_STOP_OF_ALL}; {stop}; expect nodes not-running 3000
        start successor others; expect successor serving 10000; start late; expect-no-loss
        """
        for stop in ("tool shutdown at:node0", "terminate nodes")
    ),
    f""" # A replica that has slept through later writes does not.
    {_STOP_OF_ALL}; tool shutdown at:node0; expect nodes not-running 3000
    start late others; {_LATER_WRITES}
    kill late others; start successor others; wait 6000; expect successor not-master; start late; expect-no-loss
    """,
    f""" # A second stop of all nodes does not make that replica current.
    set cluster-stop-wait 60; {_STOP_OF_ALL}; terminate nodes; expect nodes not-running 3000
    start late others; {_LATER_WRITES}
    kill late; start successor; wait 2000; terminate successor others; expect nodes not-running 3000
    start successor others; wait 6000; expect successor not-master; start late; expect-no-loss
    """,
    f""" # Replicas that have slept too do not vouch for it when they become masters.
    {_STOP_OF_ALL}; name master1 master2 =voters; name replica1 =one; name replica2 =two
    tool shutdown at:node0; expect nodes not-running 3000; start late voters; {_LATER_WRITES}
    kill late; start successor one two; wait 3000
    send one CLUSTER FAILOVER; expect one master 3000; send two CLUSTER FAILOVER; expect two master 3000
    wait 4000; expect successor not-master; start late; expect-no-loss
    """,
    f""" # An operator's failovers stay. The next node that starts evens the zones, also in a durable shard.
    list-members 6 2; {_IN_ZONES}; start nodes; expect-whole; clients log; burst 200
    send node0 CLUSTER FAILOVER; expect node0 master 3000; send node1 CLUSTER FAILOVER; expect node1 master 3000
    wait 2000; expect node0 node1 master; stop node2; start node2; expect node2 master 5000; expect-no-loss
    """,
)

_SHARED: Final = (
    """ # No start brings a deleted user back, and a library reaches the replicas of all shards.
    delete-user any-node 1; load-library master0 1; check
    name any-node =restarted; kill restarted; start restarted
    """,
    """ # Concurrent changes end the same on all nodes, among partitions and crashes.
    meanwhile change-shared 2500
    meanwhile wait 0..1000, partition any-node, wait 100..1500, repair-network
    meanwhile wait 0..1500, send any-replica CLUSTER FAILOVER, reset-links any-node
    wait 0..1500; name any-node =victim; crash-later victim 1..20; wait 100..1000; kill victim; start victim
    """,
    """ # A node that has lost its records, or cannot save them, gets those of the others.
    load-library masters 1; delete-user any-node 1; check; load-time 0|300; meanwhile change-shared 2500
    meanwhile wait 0..1000, name any-node =sick, break-disk sick, wait 100..1000, repair-disk sick
    meanwhile wait 0..1500, freeze any-node 1..1500
    wait 0..1500; name any-node =victim; kill victim; lose-records victim; wait 100..1000; start victim
    """,
)

SCENARIOS: Final = {
    "members-bootstrap": Scenario(
        "nodes bootstrap a cluster from their list, despite crashes, lost disks, new addresses and partitions",
        _BOOTSTRAP,
        beginning="set appendfsync always; share",
    ),
    "members-healing": Scenario(
        "the same faults, and a longer list, after the bootstrap", _HEALING, beginning="set appendfsync always; share"
    ),
    "members-shrinking": Scenario(
        "shrink removes members, also in a second run, and they come back on their old disks",
        _SHRINKING,
        beginning="set appendfsync always",
    ),
    "members-in-time": Scenario(
        "a cluster converges within five seconds of its last start, of new addresses and of a lost disk",
        _IN_TIME,
        beginning="set appendfsync always; set cluster-node-timeout 15000",
    ),
    "members-lost-shard": Scenario(
        "all nodes of a shard lose their disks", (_LOST_SHARD,), beginning="set cluster-node-timeout 15000"
    ),
    "members-updates": Scenario(
        "updates and stops of all nodes, also while one node is away",
        _UPDATES,
        beginning="set appendfsync always; set cluster-node-timeout 2000",
    ),
    "password-rotations": Scenario(
        "the password that protects the bus changes by commands or by restarts, amid random faults",
        only="lone-third one-durable-shard listed-durable listed-ordinary password password-rotation "
        "new-password-by-update",
    ),
    "shared-users": Scenario(
        "users and libraries change on several nodes, which crash, are partitioned or lose their records",
        _SHARED,
        beginning="share; cluster 2 2 1; clients strings",
    ),
    "shared-users-durable": Scenario(
        "the same in a durable shard",
        _SHARED,
        beginning="set appendfsync always; share; cluster 3:yes; clients strings",
    ),
}
