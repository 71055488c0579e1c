"""Mutations of the rules for unresponsive hosts."""

from tests.simulation.mutations.mutation import Mutation

MUTATIONS = [
    Mutation(
        "silence-waits-for-node-timeout",
        "cluster/extensions/durability/election.py",
        "return is_lost or unresponsive_ms > ctx.node_timeout_ms",
        "return unresponsive_ms > ctx.node_timeout_ms",
        "a durable shard waits for the node timeout, although its master's machine is silent",
        "durable-unresponsive",
    ),
    Mutation(
        "silence-master-serves-on",
        "cluster/extensions/durability/step_down.py",
        "commits.partitioned_ms = ctx.now_ms",
        "pass",
        "a cut-off master of a durable shard lets its clients wait for the node timeout",
        test=(
            "tests/simulation/test_unresponsive_hosts.py::"
            "test_a_partitioned_master_disconnects_waiting_clients_and_refuses_new_ones"
        ),
    ),
    Mutation(
        "silence-without-majority",
        "cluster/gossip/failure_detection/extensions/unresponsive_hosts.py",
        "has_majority = answers * 2 > len(electors)",
        "has_majority = True",
        "a stalled switch replaces the master",
        "durable-false-alarms",
    ),
    Mutation(
        "silence-counts-own-stall",
        "cluster/gossip/failure_detection/extensions/unresponsive_hosts.py",
        "min(elapsed_ms, STEP_MS_MAX)",
        "elapsed_ms",
        "the time in which an observer has not looked counts as silence",
        "durable-false-alarms",
        1,
    ),
    Mutation(
        "silence-waits-for-tcp",
        "cluster/gossip/transport/probes.py",
        "or now_ms - self._answered_ms >= DOUBT_MS ",
        "",
        "a master is replaced because TCP repeats a probe's byte late",
        "durable-false-alarms",
        3,
    ),
    Mutation(
        "silence-ordinary-master-serves-on",
        "cluster/gossip/failure_detection/extensions/unresponsive_hosts.py",
        "health.wait_for_majority(ctx)",
        "pass",
        "an ordinary master that was replaced early accepts writes until the node timeout",
        "unresponsive-master",
    ),
    Mutation(
        "silence-stale-replica",
        "cluster/gossip/failure_detection/extensions/unresponsive_hosts.py",
        "master.unconfirmed_ms > timeout_ms(ctx) + AGREEMENT_MS",
        "False",
        "a replica that was cut off long before its master is elected early",
        "unresponsive-master-without-successor",
    ),
]
