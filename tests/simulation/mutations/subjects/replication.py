"""Mutations of replication."""

from tests.simulation.mutations.mutation import Mutation

MUTATIONS = [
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
]
