"""Each row removes a whole feature, which a generator must notice within 60 CPU seconds (../search.py)."""

from tests.simulation.mutations.mutation import Mutation

MUTATIONS = [
    Mutation(
        "no-automatic-election",
        "cluster/failover/election.py",
        "if master is None or not _has_reason(ctx, master, is_manual):",
        "if master is None or not is_manual or not _has_reason(ctx, master, is_manual):",
        "no replica replaces a failed master by itself",
        "dense-crashes",
    ),
    Mutation(
        "no-safety-snapshot",
        "cluster/node/data_set/full_sync.py",
        "        self._writing = guard.begin_safety_snapshot(",
        "        if self._server.data.history_tracker.present().position is None:\n"
        "            self._writing = guard.begin_safety_snapshot(",
        "a full sync keeps no safety snapshot of a data set with a history",
        "dense-restarts",
    ),
    Mutation(
        "no-refill-with-aof",
        "cluster/store/replication/refill.py",
        "if not report.can_deliver and (files.is_aof or files.is_current):",
        "if files.is_aof or (not report.can_deliver and files.is_current):",
        "no master with an append-only file refills",
        "dense-restarts",
    ),
]
