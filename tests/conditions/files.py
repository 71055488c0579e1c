"""The files whose rules decide who keeps data, each with its direct tests."""

from typing import Final

_ELECTION_TESTS: Final = [
    "tests/specification/test_5_configuration_and_failovers.py",
    "tests/failover/test_election.py",
    "tests/failover/test_election_conditions.py",
    "tests/failover/test_election_rank.py",
    "tests/failover/test_foreign_data.py",
    "tests/failover/extensions/test_newer_data.py",
    "tests/failover/extensions/test_vote_denials.py",
    "tests/failover/extensions/test_declared_restore.py",
]
TESTS: Final = {
    "cluster/bootstrap/discovery.py": ["tests/bootstrap/test_discovery.py"],
    "cluster/bootstrap/node_info.py": ["tests/bootstrap/test_node_info.py"],
    "cluster/bootstrap/rejoin.py": ["tests/bootstrap/test_rejoin.py"],
    "cluster/bootstrap/engine.py": ["tests/bootstrap/test_engine.py"],
    "cluster/bootstrap/replacements.py": ["tests/bootstrap/test_replacements.py"],
    "cluster/bootstrap/cluster_identity.py": ["tests/bootstrap/test_cluster_identity.py"],
    "cluster/bootstrap/scale_out.py": ["tests/bootstrap/test_scale_out.py"],
    "cluster/bootstrap/outages.py": ["tests/bootstrap/test_outages.py"],
    "cluster/bootstrap/assignments.py": ["tests/bootstrap/test_assignments.py"],
    "cluster/bootstrap/spares.py": ["tests/bootstrap/test_spares.py"],
    "cluster/bootstrap/discovery_view.py": ["tests/bootstrap/test_discovery_view.py"],
    "cluster/bootstrap/table.py": ["tests/bootstrap/test_table.py"],
    "cluster/bootstrap/reconciler.py": ["tests/bootstrap/test_reconciler.py"],
    "cluster/bootstrap/zones.py": ["tests/bootstrap/test_zones.py"],
    "cluster/failover/shutdowns/cluster_shutdown.py": ["tests/failover/shutdowns/test_cluster_shutdown.py"],
    "cluster/durability/commits.py": ["tests/durability/test_commit_steps.py"],
    "cluster/durability/election.py": ["tests/durability/test_election_steps.py"],
    "cluster/failover/election.py": _ELECTION_TESTS,
    "cluster/failover/election_delay.py": _ELECTION_TESTS,
    "cluster/failover/eligibility.py": _ELECTION_TESTS,
    "cluster/durability/lineage.py": ["tests/durability/test_lineage_steps.py"],
    "cluster/durability/takeover.py": ["tests/durability/test_takeover_steps.py"],
    "cluster/durability/takeover_cases.py": ["tests/durability/test_takeover_cases.py"],
    "cluster/failover/extensions/declared_restore.py": ["tests/failover/extensions/test_declared_restore.py"],
    "cluster/replication/refill.py": ["tests/replication/test_refill.py"],
    "cluster/slots/exports.py": [f"tests/slots/test_{name}.py" for name in ("exports", "export_steps", "stale_files")],
    "cluster/slots/imports.py": [f"tests/slots/test_{name}.py" for name in ("imports", "import_steps", "stale_files")],
}

ALIASES: Final = {"forming": "bootstrap"}
"""Former package names that ``ONLY=`` still accepts."""
