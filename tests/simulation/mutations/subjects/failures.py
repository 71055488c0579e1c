"""Mutations of failure detection, health and crashes."""

from tests.simulation.mutations.mutation import Mutation

MUTATIONS = [
    # Failure detection and health
    Mutation(
        "fail-without-quorum",
        "cluster/gossip/failure_detection/failure_detector.py",
        "    if reports < ctx.state.quorum:",
        "    if False:",
        "one node alone declares another one failed",
        "flapping-link",
    ),
    Mutation(
        "sleeper-serves",
        "cluster/gossip/failure_detection/health.py",
        "    if stalled_ms >= max(ctx.node_timeout_ms, STALL_MS_MIN):",
        "    if False:",
        "a master that was stopped serves at once when it wakes, although it was replaced",
        "frozen-master",
    ),
    Mutation(
        "minority-serves",
        "cluster/gossip/failure_detection/health.py",
        "    in_majority = has_quorum(ctx, voters) and len(voters) - missing >= state.quorum",
        "    in_majority = True",
        "a master without a majority goes on accepting writes",
        "switch-failure",
    ),
    Mutation(
        "serves-on-the-word-of-others",
        "cluster/gossip/failure_detection/extensions/quorum_check.py",
        "        if not self._ring:",
        "        if True:",
        "gossip about the majority keeps a master serving that is cut off from it",
        test=(
            "tests/gossip/failure_detection/extensions/test_quorum_check.py::"
            "test_master_stops_serving_if_it_hears_of_the_majority_only_through_gossip"
        ),
    ),
    Mutation(
        "unsolicited-pong-is-an-answer",
        "cluster/gossip/failure_detection/extensions/reverse_pings.py",
        "link.has_reverse_pong and link.delivers",
        "link.has_reverse_pong",
        "unsolicited PONGs keep a master serving in a one-way partition",
        test=(
            "tests/gossip/failure_detection/extensions/test_reverse_pings.py::"
            "test_late_pong_over_an_inbound_link_keeps_a_master_serving_only_as_long_as_a_prompt_one_would"
        ),
    ),
    Mutation(
        "rejoins-at-once",
        "cluster/gossip/failure_detection/health.py",
        "        if is_master and not _may_rejoin(ctx, voters):",
        "        if False:",
        "a master that was cut off serves before it knows its successor",
        "switch-failure",
    ),
    Mutation(
        "no-evidence-needed",
        "cluster/gossip/failure_detection/health.py",
        "    if heard < ctx.state.quorum:",
        "    if False:",
        "a master that was restarted trusts the answers of fewer than a majority",
        "restart-without-network",
    ),
    # Crashes
    Mutation(
        "crash-is-not-noticed",
        "cluster/gossip/failure_detection/extensions/crashes.py",
        "    if refused_ms < ctx.settings.crash_timeout_ms or not",
        "    if True or not",
        "a master that has crashed is missed for a node timeout",
        "crashes",
    ),
    Mutation(
        "restart-is-a-crash",
        "cluster/gossip/failure_detection/extensions/crashes.py",
        "    if refused_ms < ctx.settings.crash_timeout_ms or not",
        "    if not",
        "a master is replaced although it restarts within the crash timeout",
        "crashes",
    ),
    Mutation(
        "refusals-add-up",
        "cluster/gossip/failure_detection/extensions/crashes.py",
        "    node.refused_since_ms = 0\n",
        "",
        "refusals count although the port has accepted a connection since",
        "crashes-of-most",
        15,
    ),
    Mutation(
        "firewall-is-a-crash",
        "cluster/gossip/failure_detection/extensions/crashes.py",
        "node.refused_since_ms > 0 and node.has_hung_up and node.has_dropped_link",
        "node.refused_since_ms > 0",
        "a master behind a firewall that rejects connections is replaced at once",
        test=(
            "tests/gossip/failure_detection/extensions/test_crashes.py::"
            "test_refused_connections_cause_no_early_pfail_unless_the_master_has_closed_both_links"
        ),
    ),
    Mutation(
        "crash-needs-no-replica",
        "cluster/gossip/failure_detection/extensions/crashes.py",
        "(may_have_crashed(ctx, node) and can_be_replaced(ctx, node))",
        "may_have_crashed(ctx, node)",
        "a master without replicas is marked as failing although it returns soon",
        "crashes-without-replicas",
    ),
    Mutation(
        "refused-master-serves",
        "cluster/gossip/failure_detection/health.py",
        "    if not timeout_ms or state.health is not ClusterHealth.OK or not state.myself.slot_count:",
        "    if True:",
        "a master that a majority refuses goes on accepting writes after it was replaced",
        "firewalls",
    ),
    Mutation(
        "refused-master-without-replicas-stops",
        "cluster/gossip/failure_detection/health.py",
        "    if not state.myself.replicas:\n",
        "    if False:\n",
        "a master that no node can replace stops when the others crash",
        "crashes-without-replicas",
    ),
    Mutation(
        "early-suspects-are-missing",
        "cluster/gossip/failure_detection/health.py",
        "    return not is_down(ctx, node) and (not node.is_pfail or node.is_early_suspect)",
        "    return not is_down(ctx, node) and not node.is_pfail",
        "a master waits for the rejoin delay after others have crashed and returned",
        "crashes-of-most",
    ),
    Mutation(
        "returned-master-is-not-covered",
        "cluster/gossip/failure_detection/health.py",
        "    if any(is_down(ctx, node) for node in _doubtful_owners(ctx)):",
        "    if any(node.is_fail for node in _doubtful_owners(ctx)):",
        "the cluster is down although the failed master serves again",
        "crashes-without-successor",
    ),
    Mutation(
        "restarted-master-ignores-elections",
        "cluster/gossip/failure_detection/health.py",
        " and has_asked and clock.saved_epoch == ctx.state.current_epoch",
        " and has_asked",
        "a master that was restarted serves before it knows its successor",
        "late-news",
    ),
    Mutation(
        "second-crash-finds-no-votes",
        "cluster/gossip/state.py",
        "        node.voted_ms = 0  # The vote",
        "        pass  # The vote",
        "a master that was replaced, and has become master again, cannot be replaced for two node timeouts",
        "crashes-with-rivals",
    ),
    Mutation(
        "old-fail-message-counts",
        "cluster/gossip/failure_detection/failure_detector.py",
        "    is_back = is_answering(ctx, node) or node.data_received_ms > node.fail_since_ms",
        "    is_back = node.data_received_ms > node.fail_since_ms",
        "masters vote against one that has returned, because a replica that was stopped repeats an old FAIL message",
        "crashes-without-successor",
        4,
    ),
]
