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
        7001,
        script="""
            set failover-behavior hashslot; set appendonly no; set save 1 1; set cluster-node-timeout 1000
            set cluster-blacklist-ttl 12; cluster 3 1 1; clients log; name master0 =m; name replica0 =r; burst 60 20
            wait 25; partition m; await-recovery
        """,
    ),
    Mutation(
        "no-safety-snapshot",
        "cluster/node/data_set/full_sync.py",
        "        self._writing = guard.begin_safety_snapshot(",
        "        if self._server.data.history_tracker.present().position is None:\n"
        "            self._writing = guard.begin_safety_snapshot(",
        "a full sync keeps no safety snapshot of a data set with a history",
        "dense-restarts",
        10402,
        script="""
            set failover-behavior default; set appendonly no; set save 3 1; servers 2; clients log two-writers
            name master0 =m; name replica-of-m =r; burst 60 20; wait 20; copy-folder m; wait 2; kill m; put-back m data
            wait 14; start m; partition r; until m serving 12000; burst 60 20; wait 52; heal
        """,
    ),
    Mutation(
        "no-refill-with-aof",
        "cluster/store/replication/refill.py",
        "if not report.can_deliver and (files.is_aof or files.is_current):",
        "if files.is_aof or (not report.can_deliver and files.is_current):",
        "no master with an append-only file refills",
        "dense-restarts",
        840011,
        script="""
            servers 2; clients log; name node0 =m; wait 15; cut-power m
        """,
    ),
]
