"""Mutations: small errors in the engines, which the simulator must find.

Role        Each row of :data:`MUTATIONS` replaces a piece of source by a wrong one. The command applies one row at a
            time to a copy of the package, and runs seeds there until a check fails or the time is over.
Use         ``make mutations MINUTES=10 ONLY=early-vote``, or ``python -m tests.simulation.mutations --list``.
Units       Minutes and seconds of processor time, so that a busy machine finds as much as an idle one.
"""

from __future__ import annotations

import argparse
import os
import re
import resource
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import attrs

ROOT = Path(__file__).parents[2]
FIRST_SHARE = 0.4
"""The part of the time for the scenario that is tried first."""
TIME_IS_OVER = (-signal.SIGXCPU, -signal.SIGKILL)
"""The exit codes of a simulator that has used all its time."""


@attrs.frozen
class Mutation:
    """A small error: ``old`` occurs once in ``file``, and is replaced by ``new``."""

    name: str
    file: str
    old: str
    new: str
    breaks: str
    scenario: str = "random"
    """The scenario that is tried first. All others follow."""

    def apply(self, root: Path) -> None:
        """Change the file below ``root``. Raises ValueError if the source has changed so that the row fits no more."""
        path = root / self.file
        source = path.read_text()
        if source.count(self.old) != 1:
            raise ValueError(f"{self.name}: the text occurs {source.count(self.old)} times in {self.file}")
        path.write_text(source.replace(self.old, self.new))


MUTATIONS = [
    # Stops, restarts and restores in a cluster
    Mutation(
        "stale-replica-in-step",
        "cluster/gossip/crashes.py",
        "    is_old = master.crashed_ms - master.repl_offset_ms >= IN_STEP_MS\n    return (\n",
        "    is_old = master.crashed_ms - master.repl_offset_ms >= IN_STEP_MS\n    return True or (\n",
        "a replica whose link was down replaces a master that restarts",
        "restart-stale-replica",
    ),
    Mutation(
        "announced-stop-is-crash",
        "cluster/gossip/crashes.py",
        "    if master.is_stopping:\n",
        "    if False:\n",
        "a master that stops without a successor is replaced after the crash timeout",
        "restart-backup-now",
    ),
    Mutation(
        "crash-successor-saves-less",
        "cluster/gossip/crashes.py",
        "    if not risks.keeps_as_well(",
        "    if False and not risks.keeps_as_well(",
        "a replica without persistence replaces a master that restarts",
        "restart-killed-pair",
    ),
    Mutation(
        "successor-saves-less",
        "cluster/gossip/risks.py",
        "    return master_risk == UNKNOWN or replica_risk <= master_risk",
        "    return True",
        "the role passes at a stop to a replica that saves less",
        "restart-stopped-pair",
    ),
    Mutation(
        "stale-replica-elected-early",
        "cluster/failover/election.py",
        "    if master.crashed_ms and ctx.state.in_step_ms != master.crashed_ms:",
        "    if False:",
        "a stale replica is elected early, because another one was in step",
        "restart-stale-sibling",
    ),
    Mutation(
        "backup-dropped",
        "cluster/failover/restore.py",
        " and is_replaced and ",
        " and False and ",
        "a master that starts with a backup stays a replica",
        "restart-backup",
    ),
    Mutation(
        "any-file-is-backup",
        "cluster/failover/restore.py",
        " and is_replaced and ",
        " and ",
        "a master takes its role back with the files of its stop",
        "restart-planned",
    ),
    Mutation(
        "empty-master-serves",
        "cluster/gossip/health.py",
        "    has_right_data = not state.lacks_data and",
        "    has_right_data = True and",
        "a master that has lost its data accepts writes",
        "restart-empty",
    ),
    Mutation(
        "empty-master-wipes",
        "cluster/replication/requests.py",
        "    if state.refuses_replicas or address in state.refused_replicas:",
        "    if False:",
        "replicas copy a master that has lost its data",
        "restart-empty",
    ),
    Mutation(
        "lender-is-wiped",
        "cluster/failover/restore.py",
        " or node.node_id == state.lender_id]",
        "]",
        "a successor that returns with an old snapshot replaces the newer one of the former master",
        "restart-old-snapshot",
    ),
    # Elections
    Mutation(
        "loading-replica-elected",
        "cluster/replication/facts.py",
        "        return replication.state.can_replace_master(",
        "        return True or replication.state.can_replace_master(",
        "a replica that loads a snapshot may be elected",
        "replica-loading",
    ),
    Mutation(
        "foreign-data-elected",
        "cluster/failover/election.py",
        "    return not ctx.has_foreign_data() and ctx.facts.has_complete_data(ctx.now_ms)",
        "    return ctx.facts.has_complete_data(ctx.now_ms)",
        "a replica that has changed its master is elected with the data of its former shard",
        "moved-replica",
    ),
    Mutation(
        "late-votes-count",
        "cluster/failover/election.py",
        "    if election.is_requested and message.header.current_epoch == election.epoch:",
        "    if election.is_requested:",
        "votes of an earlier election count",
        "late-votes",
    ),
    Mutation(
        "half-is-enough",
        "cluster/failover/election.py",
        "    elif len(election.voters) >= ctx.state.quorum:",
        "    elif len(election.voters) >= ctx.state.quorum - 1:",
        "a replica wins without a majority",
        "half-the-masters",
    ),
    Mutation(
        "same-epoch-again",
        "cluster/failover/election.py",
        "    state.current_epoch += 1\n",
        "",
        "an election does not begin a new epoch",
        "half-the-masters",
    ),
    Mutation(
        "request-not-synced",
        "cluster/failover/election.py",
        "    election.voters = set()\n    ctx.todo(SAVE_UPDATE_FSYNC)",
        "    election.voters = set()",
        "a request for votes leaves before its epoch is on disk",
        "half-the-masters",
    ),
    Mutation(
        "old-data-elected",
        "cluster/failover/election.py",
        "    return CantFailover.DATA_AGE if not is_manual and _is_data_too_old(ctx) else CantFailover.NONE",
        "    return CantFailover.NONE",
        "a replica with outdated data is elected (cluster-replica-validity-factor)",
        "stale-replica",
    ),
    Mutation(
        "no-epoch-for-the-winner",
        "cluster/failover/election.py",
        "    if myself.config_epoch < election.epoch:\n",
        "    if False:\n",
        "the winner of an election claims its slots under its old epoch",
        "half-the-masters",
    ),
    Mutation(
        "votes-survive-a-new-master",
        "cluster/failover/election.py",
        "    ctx.hooks.on_new_master.append(lambda: abandon(ctx))\n",
        "",
        "votes to replace one master are used to replace another",
        "moved-candidate",
    ),
    Mutation(
        "wins-without-reason",
        "cluster/failover/election.py",
        "    return is_manual or (is_down(ctx, master) and not ctx.settings.cluster_replica_no_failover)",
        "    return is_manual or (master.is_suspected and not ctx.settings.cluster_replica_no_failover)",
        "a replica asks for votes when it alone does not reach its master",
        "flapping-link",
    ),
    Mutation(
        "old-mark-counts",
        "cluster/gossip/nodes_conf.py",
        "        if flag is NodeFlags.MYSELF:\n",
        "        if flag is NodeFlags.FAIL:\n            node.fail_since_ms = self.now_ms\n"
        "        elif flag is NodeFlags.MYSELF:\n",
        "a replica replaces its master because of a mark FAIL in an old nodes.conf",
        "old-failure-marks",
    ),
    Mutation(
        "serving-master-replaced",
        "cluster/gossip/failure_detector.py",
        "    return not (is_back and node.health == ClusterHealth.OK and",
        "    return True or not (is_back and node.health == ClusterHealth.OK and",
        "a master that has returned is replaced while it serves",
        "returning-master",
    ),
    Mutation(
        "empty-replicas-wait-for-ever",
        "cluster/failover/election.py",
        "    if ctx.settings.appendonly or ctx.settings.save or not ctx.facts.is_database_empty():",
        "    if True:",
        "a cache stays without a master after its replicas have come back empty",
        "lost-cache",
    ),
    Mutation(
        "empty-replica-does-not-wait",
        "cluster/failover/election.py",
        " > RETRY_FACTOR * _vote_timeout_ms(ctx) and all(node.has_no_data for node in others)",
        " > 0",
        "an empty replica becomes master although another one has the data",
        "half-lost-cache",
    ),
    # Votes
    Mutation(
        "vote-before-disk",
        "cluster/gossip/engine.py",
        "        effects: list[Effect] = [*ctx.take_local()]",
        "        effects: list[Effect] = [*ctx.take_local(), *ctx.take_bus()]",
        "a vote is sent before it is on disk",
        "half-the-masters",
    ),
    Mutation(
        "saves-without-fsync",
        "cluster/gossip/engine.py",
        "SaveConfig(fsync=Todo.FSYNC_CONFIG in todo)",
        "SaveConfig(fsync=False)",
        "a missing fsync: a power cut makes a node forget its vote",
        "half-the-masters",
    ),
    Mutation(
        "vote-causes-no-save",
        "cluster/failover/voting.py",
        "    ctx.todo(SAVE_FSYNC)\n",
        "",
        "a vote is saved only if its epoch is new to the voter",
        "half-the-masters",
    ),
    Mutation(
        "vote-in-old-epoch",
        "cluster/failover/voting.py",
        "    if header.current_epoch < state.current_epoch:",
        "    if False:",
        "a forgotten epoch check: a master votes in an epoch that has passed",
        "late-candidate",
    ),
    Mutation(
        "second-vote",
        "cluster/failover/voting.py",
        "    if state.last_vote_epoch == state.current_epoch:",
        "    if False:",
        "a master votes twice in an epoch",
        "half-the-masters",
    ),
    Mutation(
        "vote-not-remembered",
        "cluster/failover/voting.py",
        "    state.last_vote_epoch = state.current_epoch\n",
        "",
        "a master forgets its vote",
        "half-the-masters",
    ),
    Mutation(
        "vote-against-a-living-master",
        "cluster/failover/voting.py",
        "    if not is_down(ctx, master) and MessageFlags.FORCEACK not in header.mflags:",
        "    if False:",
        "masters vote although the master of the candidate is up",
        "late-candidate",
    ),
    Mutation(
        "vote-for-old-slots",
        "cluster/failover/voting.py",
        "    if newer is not None:",
        "    if False:",
        "masters vote for a replica with an outdated slot table",
        "uninformed-replica",
    ),
    Mutation(
        "vote-not-saved",
        "cluster/gossip/nodes_conf.py",
        "lastVoteEpoch {state.last_vote_epoch}\\n",
        "lastVoteEpoch 0\\n",
        "a restart forgets the last vote",
        "half-the-masters",
    ),
    # Manual failover
    Mutation(
        "does-not-wait-for-the-offset",
        "cluster/failover/manual.py",
        "    if (ahead == 0 or (ahead > 0 and ctx.state.durable_members)) and ctx.facts.is_in_sync():",
        "    if True:",
        "a manual failover does not wait for the master's last writes",
        "rolling-restart",
    ),
    Mutation(
        "master-does-not-pause",
        "cluster/failover/manual.py",
        "    ctx.emit(PauseClients(ctx.now_ms + PAUSE_FACTOR * ctx.settings.cluster_manual_failover_timeout))\n",
        "",
        "a master accepts writes while it is replaced",
        "rolling-restart",
    ),
    Mutation(
        "failover-without-data",
        "cluster/failover/operations.py",
        "        if not has_data and mode is not FailoverMode.TAKEOVER and not is_down(ctx, master):",
        "        if False:",
        "CLUSTER FAILOVER is accepted by a replica without complete data",
        "replica-loading",
    ),
    # Failure detection and health
    Mutation(
        "fail-without-quorum",
        "cluster/gossip/failure_detector.py",
        "    if reports < ctx.state.quorum:",
        "    if False:",
        "one node alone declares another one failed",
    ),
    Mutation(
        "sleeper-serves",
        "cluster/gossip/health.py",
        "    if stalled_ms >= stall_limit_ms(ctx):",
        "    if False:",
        "a master that was stopped serves at once when it wakes, although it was replaced",
        "frozen-master",
    ),
    Mutation(
        "minority-serves",
        "cluster/gossip/health.py",
        "    in_majority = sum(_is_reachable(ctx, node) for node in voters) >= state.quorum",
        "    in_majority = True",
        "a master without a majority goes on accepting writes",
        "switch-failure",
    ),
    Mutation(
        "rejoins-at-once",
        "cluster/gossip/health.py",
        "        if is_master and not _may_rejoin(ctx, voters):",
        "        if False:",
        "a master that was cut off serves before it knows its successor",
        "switch-failure",
    ),
    Mutation(
        "no-evidence-needed",
        "cluster/gossip/health.py",
        "    if heard < ctx.state.quorum:",
        "    if False:",
        "a master that was restarted trusts the answers of fewer than a majority",
        "restart-without-network",
    ),
    # Crashes
    Mutation(
        "crash-is-not-noticed",
        "cluster/gossip/crashes.py",
        "    if not timeout_ms or node.is_suspected or refused_ms < timeout_ms:",
        "    if True:",
        "a master that has crashed is missed for a node timeout",
        "crashes",
    ),
    Mutation(
        "restart-is-a-crash",
        "cluster/gossip/crashes.py",
        "    if not timeout_ms or node.is_suspected or refused_ms < timeout_ms:",
        "    if not timeout_ms or node.is_suspected:",
        "a master is replaced although it restarts within the crash timeout",
        "crashes",
    ),
    Mutation(
        "refusals-add-up",
        "cluster/gossip/crashes.py",
        "    node.refused_since_ms = 0\n",
        "",
        "refusals count although the port has accepted a connection since",
        "crashes-of-most",
    ),
    Mutation(
        "firewall-is-a-crash",
        "cluster/gossip/crashes.py",
        "    if not (node.has_hung_up and node.has_dropped_link and can_be_replaced(node)):",
        "    if not can_be_replaced(node):",
        "a master behind a firewall that rejects connections is replaced at once",
        "firewalls",
    ),
    Mutation(
        "crash-needs-no-replica",
        "cluster/gossip/crashes.py",
        "    if not (node.has_hung_up and node.has_dropped_link and can_be_replaced(node)):",
        "    if not (node.has_hung_up and node.has_dropped_link):",
        "a master without replicas is marked as failing although it returns soon",
        "crashes-without-replicas",
    ),
    Mutation(
        "refused-master-serves",
        "cluster/gossip/health.py",
        "    if not timeout_ms or state.health is not ClusterHealth.OK or not state.myself.slot_count:",
        "    if True:",
        "a master that a majority refuses goes on accepting writes after it was replaced",
        "firewalls",
    ),
    Mutation(
        "refused-master-without-replicas-stops",
        "cluster/gossip/health.py",
        "    if not state.myself.replicas:\n",
        "    if False:\n",
        "a master that no node can replace stops when the others crash",
        "crashes-without-replicas",
    ),
    Mutation(
        "early-suspects-are-missing",
        "cluster/gossip/health.py",
        "    return not is_down(ctx, node) and (not node.is_pfail or node.is_early_suspect)",
        "    return not is_down(ctx, node) and not node.is_pfail",
        "a master waits for the rejoin delay after others have crashed and returned",
        "crashes-of-most",
    ),
    Mutation(
        "returned-master-is-not-covered",
        "cluster/gossip/health.py",
        "    return sum(node.slot_count for node in ctx.state.nodes.values() if not is_down(ctx, node)) == SLOT_COUNT",
        "    return sum(node.slot_count for node in ctx.state.nodes.values() if not node.is_fail) == SLOT_COUNT",
        "the cluster is down although the failed master serves again",
        "crashes-without-heir",
    ),
    Mutation(
        "restarted-master-ignores-elections",
        "cluster/gossip/health.py",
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
        "cluster/gossip/failure_detector.py",
        "    is_back = is_answering(ctx, node) or node.data_received_ms > node.fail_since_ms",
        "    is_back = node.data_received_ms > node.fail_since_ms",
        "masters vote against one that has returned, because a replica that was stopped repeats an old FAIL message",
        "crashes-without-heir",
    ),
    # Slots and epochs
    Mutation(
        "equal-epoch-takes-slots",
        "cluster/gossip/slot_config.py",
        "owner.config_epoch >= config_epoch:\n            continue",
        "owner.config_epoch > config_epoch:\n            continue",
        "`>` for `>=`: a claim with the same epoch takes a slot",
        "double-takeover",
    ),
    Mutation(
        "old-claims-win",
        "cluster/gossip/slot_config.py",
        "        if owner is not None and not state.not_claimed >> slot & 1 and owner.config_epoch >= config_epoch:\n"
        "            continue\n",
        "",
        "a forgotten epoch check: every claim takes the slot",
        "switch-failure",
    ),
    Mutation(
        "no-updates",
        "cluster/gossip/slot_config.py",
        "        send_update(ctx, sender, owner)\n",
        "",
        "nodes with outdated slots are not corrected",
        "switch-failure",
    ),
    Mutation(
        "old-message-drops-claims",
        "cluster/gossip/slot_config.py",
        "    if config_epoch >= owner.config_epoch:  # Otherwise it is an old message.",
        "    if True:",
        "an old message makes slots free for any master",
        "old-backups",
    ),
    Mutation(
        "collision-stays",
        "cluster/failover/epochs.py",
        "    if sender.config_epoch != myself.config_epoch or sender.node_id <= myself.node_id:",
        "    if True:",
        "two masters keep the same epoch",
        "reshard-during-failover",
    ),
    Mutation(
        "new-epoch-not-greater",
        "cluster/gossip/engine_context.py",
        "        self.state.current_epoch = self.state.max_epoch() + 1",
        "        self.state.current_epoch = self.state.max_epoch()",
        "an epoch without a vote is not a new one",
        "reshard-during-failover",
    ),
    Mutation(
        "epoch-not-synced",
        "cluster/gossip/engine.py",
        "            ctx.todo(SAVE_FSYNC)  # Redis saves it with the next change.",
        "            pass  #",
        "a greater epoch of another node is passed on before it is on disk",
        "half-the-masters",
    ),
    Mutation(
        "import-without-epoch",
        "cluster/failover/operations.py",
        "            if epochs.bump_without_consensus(ctx):",
        "            if False:",
        "an imported slot is claimed under the old epoch",
        "reshard-during-failover",
    ),
    Mutation(
        "old-claim-takes-moved-slot",
        "cluster/gossip/slot_config.py",
        "        if owner is myself and _was_moved_here_lately(ctx, slot):",
        "        if False:",
        "a slot goes back to its former owner because of a message from before the move",
        "reshard-during-failover",
    ),
    Mutation(
        "overtaken-message-counts",
        "cluster/gossip/engine.py",
        "        if link.config_epoch < sender.config_epoch:",
        "        if False:",
        "a new master loses its slots by a message from before its election, which arrives on the other link",
        "planned-failovers",
    ),
    Mutation(
        "slots-wait-for-the-successor",
        "cluster/gossip/slot_config.py",
        "            _hand_over_slots(ctx, node, master, header)",
        "            pass",
        "the slots of a replaced master have no owner until its successor is heard",
        "planned-failovers",
    ),
    Mutation(
        "import-ignores-the-successor",
        "cluster/gossip/slot_config.py",
        "        if owner is not None and not state.not_claimed >> slot & 1",
        "        if slot in state.importing:\n            continue\n"
        "        if owner is not None and not state.not_claimed >> slot & 1",
        "the target of a moving slot does not accept the successor of the slot's owner",
        "half-moved-slot",
    ),
    # Replication: histories
    Mutation(
        "any-offset-of-the-second-id",
        "cluster/replication/psync.py",
        "    if not same_history and not (former_history and offset <= state.second_repl_offset):",
        "    if not same_history and not former_history:",
        "a former master continues although it has writes that its successor lacks",
        "switch-failure",
    ),
    Mutation(
        "backlog-has-everything",
        "cluster/replication/psync.py",
        "    if backlog is None or not backlog.can_continue_from(offset):",
        "    if backlog is None:",
        "a replica continues although the backlog lacks what it needs",
        "rolling-restart",
    ),
    Mutation(
        "second-id-valid-too-long",
        "cluster/replication/state.py",
        "        self.replid2 = self.replid\n        self.second_repl_offset = self.master_repl_offset + 1",
        "        self.replid2 = self.replid\n        self.second_repl_offset = self.master_repl_offset + 1000",
        "a new master accepts offsets that its predecessor reached without it",
        "switch-failure",
    ),
    Mutation(
        "same-id-after-promotion",
        "cluster/replication/state.py",
        "        self.second_repl_offset = self.master_repl_offset + 1\n        self.change_replication_id()",
        "        self.second_repl_offset = self.master_repl_offset + 1",
        "a promoted replica goes on under the id of its former master",
        "switch-failure",
    ),
    Mutation(
        "replicas-keep-the-old-id",
        "cluster/replication/role.py",
        '            self._log("warning", f"Master replication ID changed to {new_replid}")\n'
        "            self.feed.disconnect_replicas()",
        '            self._log("warning", f"Master replication ID changed to {new_replid}")',
        "chained replicas are not told the new replication id",
        "chained-replicas",
    ),
    Mutation(
        "unapplied-bytes-count",
        "cluster/replication/state.py",
        "        self.master.read_offset = self.master.applied_offset",
        "        self.master.applied_offset = self.master.read_offset",
        "a replica that reconnects skips a command that it had received in part",
        "flapping-link",
    ),
    Mutation(
        "applied-bytes-not-counted",
        "cluster/replication/manager.py",
        "            master.applied_offset += len(data)",
        "            pass",
        "a replica that reconnects runs commands again",
        "flapping-link",
    ),
    # Replication: snapshots
    Mutation(
        "stream-begins-late",
        "cluster/replication/full_sync.py",
        "            replica.cursor = offset + 1",
        "            replica.cursor = max(offset + 1, self.feed.state.master_repl_offset)",
        "the stream behind a snapshot begins in the wrong place",
        "late-replica",
    ),
    Mutation(
        "emptied-data-is-complete",
        "cluster/replication/role.py",
        "        self.state.has_complete_data = False\n        self._discard_cached_master()",
        "        self._discard_cached_master()",
        "a replica that has dropped its data for a snapshot counts as complete",
        "replica-loading",
    ),
    Mutation(
        "replicas-keep-the-old-data",
        "cluster/replication/role.py",
        "        self.feed.disconnect_replicas()\n        self.feed.free_backlog()",
        "        self.feed.free_backlog()",
        "chained replicas keep the data that their master has replaced",
        "chained-replicas",
    ),
    Mutation(
        "serves-replicas-without-master",
        "cluster/replication/requests.py",
        "    if state.is_replica and not state.link_up:",
        "    if False:",
        "a replica that is loading gives its data to other replicas",
        "chained-replicas",
    ),
    Mutation(
        "snapshot-offset-not-adopted",
        "cluster/replication/state.py",
        "            self.replid = replid\n            self.master_repl_offset = offset",
        "            self.replid = replid",
        "a replica keeps its old offset after it has loaded a snapshot",
        "replica-loading",
    ),
    Mutation(
        "in-step-with-any-master",
        "cluster/replication/role.py",
        "        state.has_synchronised = False\n        was_master",
        "        was_master",
        "a replica counts as synchronised with a new master before it is",
        "moved-replica",
    ),
    # Sentinels
    Mutation(
        "sentinel-crash-is-not-noticed",
        "cluster/sentinel/health.py",
        "    if not master.crash_timeout_ms or link.refused_ms < master.crash_timeout_ms:",
        "    if True:",
        "Sentinels miss a crashed master for down-after-milliseconds",
        "sentinel-crashes",
    ),
    Mutation(
        "sentinel-restart-is-a-crash",
        "cluster/sentinel/health.py",
        "    if not master.crash_timeout_ms or link.refused_ms < master.crash_timeout_ms:",
        "    if not master.crash_timeout_ms:",
        "Sentinels replace a master that restarts within the crash timeout",
        "sentinel-crashes",
    ),
    Mutation(
        "sentinel-crash-without-witness",
        "cluster/sentinel/health.py",
        "    return replica.source_lost_ms >= master.link.lost_ms - SAME_LOSS_MS and replica.offset >= master.offset",
        "    return True",
        "after the crash timeout, Sentinels promote a replica whose link had been down",
        "sentinel-stale-replicas",
    ),
    Mutation(
        "sentinel-crash-timeout-by-default",
        "cluster/sentinel/state.py",
        "    crash_timeout_ms: int = 0",
        "    crash_timeout_ms: int = 500",
        "Sentinels replace a master that only restarts",
        "sentinel-restarts",
    ),
    Mutation(
        "empty-master-wipes-replicas",
        "cluster/replication/empty_master.py",
        "            if announced.takes_over and self._may_yield(now_ms):",
        "            if False:",
        "a master that comes back empty replaces the data of its replicas",
        "sentinel-empty-master",
    ),
    Mutation(
        "sentinel-ignores-yielding-master",
        "cluster/sentinel/health.py",
        "(instance.is_yielding or has_crashed(instance)",
        "(has_crashed(instance)",
        "a master that comes back empty is replaced only after down-after-milliseconds",
        "sentinel-empty-master",
    ),
    Mutation(
        "sentinel-votes-twice",
        "cluster/sentinel/election.py",
        "    if master.leader_epoch < epoch == state.current_epoch and not has_forgotten:",
        "    if master.leader_epoch <= epoch == state.current_epoch and not has_forgotten:",
        "a Sentinel votes for every candidate of an epoch",
        "sentinel-disks",
    ),
    Mutation(
        "sentinel-needs-its-disk",
        "cluster/sentinel/election.py",
        "    has_forgotten = state.forgotten_epoch is None or epoch <= state.forgotten_epoch",
        "    has_forgotten = not state.is_saved",
        "no master is replaced while the Sentinels cannot save their state",
        "sentinel-disks",
    ),
    Mutation(
        "sentinel-forgets-its-vote",
        "cluster/sentinel/election.py",
        "    has_forgotten = state.forgotten_epoch is None or epoch <= state.forgotten_epoch",
        "    has_forgotten = False",
        "a Sentinel that could not save its vote votes again after a restart",
        "sentinel-disks",
    ),
    Mutation(
        "sentinel-slow-disk-is-a-stall",
        "cluster/sentinel/engine.py",
        "            self._last_tick_ms += took_ms",
        "            pass",
        "a slow disk puts Sentinels into TILT",
        "sentinel-disks",
    ),
    Mutation(
        "sentinel-leaves-a-cache-alone",
        "cluster/sentinel/failover.py",
        "    if not (_is_data_lost(master) and _is_master_gone(ctx, master, is_ordered=is_ordered)):",
        "    if True:",
        "a cache stays without a master after its replicas have come back empty",
        "sentinel-lost-cache",
    ),
    Mutation(
        "sentinel-promotes-an-empty-replica",
        "cluster/sentinel/failover.py",
        "    if not (_is_data_lost(master) and _is_master_gone(ctx, master, is_ordered=is_ordered)):",
        "    if False:",
        "an empty replica replaces a master that returns with its data",
        "sentinel-empty-replicas",
    ),
    # Durable shards
    Mutation(
        "durable-acknowledges-after-voting",
        "cluster/durability/commits.py",
        "elif is_stored and shard.position[0] == shard.term:",
        "elif is_stored:",
        "a member acknowledges the stream of an earlier term",
        "durable-rivals",
    ),
    Mutation(
        "durable-votes-twice",
        "cluster/durability/election.py",
        'shard.voted_for not in ("", sender.node_id) or not self',
        "not self",
        "a member votes for two candidates in a term",
        "durable-rivals",
    ),
    Mutation(
        "durable-elects-a-laggard",
        "cluster/durability/election.py",
        "is_informed and note.position >= shard.position",
        "is_informed",
        "a member votes for a candidate with less data",
        "durable-rivals",
    ),
    Mutation(
        "durable-vote-before-disk",
        "cluster/durability/election.py",
        "shard.save()  # If that fails, the vote is not sent.",
        "pass",
        "a vote is not saved",
        "durable-rivals",
    ),
    Mutation(
        "durable-serves-before-first-mark",
        "cluster/durability/commits.py",
        "        self.answered_ms = self._lease_until_ms = 0",
        "        self.committed, self.answered_ms = 1, self._shard.ctx.now_ms\n"
        "        self._lease_until_ms = self.answered_ms + LEASE_MS",
        "a new master shows inherited writes before a mark of its term is committed",
        "durable-orphans",
    ),
    Mutation(
        "durable-replies-at-once",
        "cluster/durability/commits.py",
        "if index <= self.committed and (",
        "if (is_of_master or index <= self.committed) and (",
        "a master does not hold replies",
        "durable-rivals",
    ),
    Mutation(
        "durable-queue-holds-nothing",
        "cluster/durability/held.py",
        "now_ms), now_ms) == SEND",
        "now_ms), now_ms) != DROP",
        "a reply that must wait passes the queue",
        "durable-rivals",
    ),
    Mutation(
        "durable-queue-sends-dropped",
        "cluster/durability/held.py",
        "(dropped if verdict == DROP else released)",
        "released",
        "a reply leaves although its write may be lost",
        "durable-rivals",
    ),
    Mutation(
        "durable-believes-any-link",
        "cluster/durability/identities.py",
        "return replica.key == key",
        "return True",
        "a link acknowledges in the name of another member",
        "durable-impostor",
    ),
    Mutation(
        "durable-reads-without-lease",
        "cluster/durability/commits.py",
        " and (not is_of_master or issued_ms < self._lease_until_ms):",
        ":",
        "a replaced master answers reads",
        "durable-rivals",
    ),
    Mutation(
        "durable-breaks-its-promise",
        "cluster/durability/commits.py",
        "shard.promised_until_ms = now_ms + PROMISE_MS",
        "pass",
        "members vote during the lease of their master",
        "durable-rivals",
    ),
    Mutation(
        "durable-replica-shows-all",
        "cluster/durability/commits.py",
        "if index <= self.committed and (",
        "if (not is_of_master or index <= self.committed) and (",
        "a replica shows writes that are not committed",
        "durable-members",
    ),
    Mutation(
        "durable-members-change-at-once",
        "cluster/durability/charters.py",
        "if len(members) > 1 and commits.committed < charter.position[1]:",
        "if False:",
        "members change again before the last change is committed",
        "durable-members",
    ),
    Mutation(
        "durable-takes-over-at-once",
        "cluster/durability/election.py",
        " and self.takeover.decide():",
        ":",
        "TAKEOVER does not ask the other members",
        "durable-dense",
    ),
    Mutation(
        "durable-never-resigns",
        "cluster/durability/resignation.py",
        "has_resigned = is_late and",
        "has_resigned = False and",
        "a master without a majority keeps its replicas from electing",
        "durable-deaf",
    ),
    Mutation(
        "durable-overlooks-absent-replica",
        "cluster/durability/charters.py",
        " and self._has_unaware_replica():",
        " and False:",
        "a shard serves although a replica has missed the beginning of durable writes",
        "durable-absent",
    ),
    Mutation(
        "durable-ends-without-majority",
        "cluster/durability/commits.py",
        "return self._lease_until_ms - LEASE_MS >= since_ms",
        "return self._lease_until_ms >= since_ms",
        "the lease is enough to end durable writes",
        "durable-orders",
    ),
    Mutation(
        "durable-slots-need-witnesses",
        "cluster/durability/shard.py",
        "self.position >= self.members_since",
        "self.position >= charter.position",
        "a change of slots counts as a change of members",
        "durable-pairs",
    ),
    Mutation(
        "durable-dead-members-pile-up",
        "cluster/durability/members.py",
        "if len(members) % 2 == 0 or not self.silent():",
        "if True:",
        "a new replica raises the majority although a member is dead",
        "durable-replacements",
    ),
    Mutation(
        "durable-forgets-needed-member",
        "cluster/durability/members.py",
        "if others >= needed:",
        "if True:",
        "CLUSTER FORGET takes away a member that the majority needs",
        "durable-replacements",
    ),
    Mutation(
        "durable-empty-witness",
        "cluster/durability/shard.py",
        "witnesses >= needed",
        "True",
        "a member that has lost its data counts as a witness",
        "durable-witness",
    ),
    Mutation(
        "durable-master-resumes",
        "cluster/durability/files.py",
        "        name, _, last_bookmark =",
        "        if shard.ctx.state.myself.is_master:\n            shard.leads = True\n"
        "            shard.confirm_data()\n            self._commits.begin_term()\n"
        "        name, _, last_bookmark =",
        "a master serves after a restart without an election",
        "durable-memory",
    ),
    Mutation(
        "durable-acknowledges-before-disk",
        "cluster/durability/engine.py",
        "is_stored = is_stored and not self.shard.farewell",
        "is_stored = True",
        "members acknowledge what their disks do not have",
        "durable-blackout",
    ),
    Mutation(
        "durable-trusts-old-file",
        "cluster/durability/storage.py",
        "Memory.LOST if self._folder is None else min(self._proven, _configured(shard.ctx.settings))\n"
        "        if self._proven is not shard.storage:",
        "_configured(shard.ctx.settings)\n        if self._proven is not shard.storage:",
        "a member trusts its old file while the first rewrite runs",
        "durable-storage",
    ),
    Mutation(
        "durable-skips-a-command",
        "cluster/durability/failed_commands.py",
        "        shard.distrust_data()\n",
        "        return []\n",
        "a replica goes on after a failed command",
        "durable-storage",
    ),
    Mutation(
        "durable-snapshot-without-position",
        "cluster/durability/files.py",
        "if position < shard.position or",
        "if True or",
        "a full synchronisation drops the position",
        "durable-copies",
    ),
    Mutation(
        "durable-continues-after-torn-write",
        "cluster/durability/files.py",
        "places is not None and is_exact",
        "places is not None",
        "a member continues the stream with a write behind its last bookmark",
        "durable-copies",
    ),
    Mutation(
        "durable-overlooks-writes",
        "cluster/replication/places.py",
        "if offset != self._idle_until:",
        "if self._idle_until < 0:",
        "a member names its data by a place before its last write",
        "durable-blackout",
    ),
    Mutation(
        "durable-reuses-history",
        "cluster/replication/role.py",
        "            state.shift_replication_id()  # The previous",
        "            pass  # The previous",
        "a restarted master sends other bytes under its former replication id",
        "durable-blackout",
    ),
    Mutation(
        "durable-forgets-migration",
        "cluster/durability/slots.py",
        "in slots.migrating:",
        "in ():",
        "a new master does not know that a slot is leaving",
        "durable-resharding",
    ),
    Mutation(
        "durable-yields-slots",
        "cluster/durability/slots.py",
        "return shard.leads and is_moved and claimant.node_id not in shard.charter.members",
        "return True",
        "a slot returns to a master with a greater epoch",
        "durable-resharding",
    ),
]


def find(mutation: Mutation, seconds: float) -> tuple[str, float]:
    """Run seeds with this mutation. Return the failure, or nothing, and the seconds that it took."""
    with tempfile.TemporaryDirectory(prefix="hashslot-mutation-") as folder:
        shutil.copytree(ROOT / "cluster", Path(folder, "cluster"), ignore=shutil.ignore_patterns("__pycache__"))
        mutation.apply(Path(folder))
        began_s = _child_seconds()
        failure = _simulate(folder, seconds * FIRST_SHARE, "--scenario", mutation.scenario)
        failure = failure or _simulate(folder, seconds * (1 - FIRST_SHARE))
        return failure, _child_seconds() - began_s


def fails_unchanged(failure: str) -> bool:
    """Return whether the run that ``failure`` names also fails without a mutation. Then it has found nothing."""
    named = re.match(r"seed (\d+), scenario ([\w-]+):", failure)
    if named is None:
        return False
    command = [sys.executable, "-m", "cluster.simulation", "--runs-to-shorten", "0", "--seed", named[1]]
    return (
        subprocess.run([*command, "--scenario", named[2]], cwd=ROOT, capture_output=True, check=False).returncode != 0
    )


def _child_seconds() -> float:
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


def _simulate(folder: str, seconds: float, *options: str) -> str:
    """Run seeds with the package in ``folder`` for a time. Return the failure, or nothing."""
    limit_s = round(seconds) + 1
    command = [sys.executable, "-m", "cluster.simulation", "--runs-to-shorten", "0", "--for", "1e9", *options]
    # The copy comes first in sys.path, because it is in the current directory.
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    ended = subprocess.run(
        ["sh", "-c", f'ulimit -t {limit_s}; exec "$@"', "sh", *command],
        cwd=folder,
        env=environment,
        capture_output=True,
        text=True,
        check=False,
    )
    if ended.returncode in TIME_IS_OVER:
        return ""
    lines = [line for line in ended.stdout.splitlines() if line.startswith("seed ") and ", scenario " in line]
    return lines[-1] if lines else ended.stderr[-300:] or "it ended without a report"


def main(arguments: list[str]) -> int:
    """Try the mutations and print a table. Return 1 if one was not found."""
    parser = argparse.ArgumentParser(description="Put small errors into the engines, and look whether they are found.")
    parser.add_argument("--minutes", type=float, default=10, help="the time for each mutation (default: 10)")
    parser.add_argument("--only", action="append", help="the name of a mutation; may be given several times")
    parser.add_argument("--list", action="store_true", help="print the names")
    options = parser.parse_args(arguments)
    chosen = [mutation for mutation in MUTATIONS if not options.only or mutation.name in options.only]
    if options.list:
        print(*(f"{mutation.name:32} {mutation.breaks}" for mutation in MUTATIONS), sep="\n")
        return 0
    found = 0
    for mutation in chosen:
        failure, took_s = find(mutation, options.minutes * 60)
        if not failure:
            failure = f"NOT FOUND: {mutation.breaks}"
        elif fails_unchanged(failure):
            failure = f"NOT FOUND: this run fails without the mutation too: {failure}"
        else:
            found += 1
        print(f"{mutation.name:32} {took_s:6.0f} s  {failure}", flush=True)
    print(f"{found} of {len(chosen)} mutations found within {options.minutes:g} minutes each")
    return int(found < len(chosen))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
