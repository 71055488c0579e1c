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
]
