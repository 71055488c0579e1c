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
    "cluster/extensions/bootstrap/discovery.py": ["tests/extensions/bootstrap/test_discovery.py"],
    "cluster/extensions/bootstrap/node_info.py": ["tests/extensions/bootstrap/test_node_info.py"],
    "cluster/extensions/bootstrap/rejoin.py": ["tests/extensions/bootstrap/test_rejoin.py"],
    "cluster/extensions/bootstrap/engine.py": ["tests/extensions/bootstrap/test_engine.py"],
    "cluster/extensions/bootstrap/replacements.py": ["tests/extensions/bootstrap/test_replacements.py"],
    "cluster/extensions/bootstrap/cluster_identity.py": ["tests/extensions/bootstrap/test_cluster_identity.py"],
    "cluster/extensions/bootstrap/scale_out.py": ["tests/extensions/bootstrap/test_scale_out.py"],
    "cluster/extensions/bootstrap/outages.py": ["tests/extensions/bootstrap/test_outages.py"],
    "cluster/extensions/bootstrap/assignments.py": ["tests/extensions/bootstrap/test_assignments.py"],
    "cluster/extensions/bootstrap/spares.py": ["tests/extensions/bootstrap/test_spares.py"],
    "cluster/extensions/bootstrap/discovery_view.py": ["tests/extensions/bootstrap/test_discovery_view.py"],
    "cluster/extensions/bootstrap/table.py": ["tests/extensions/bootstrap/test_table.py"],
    "cluster/extensions/bootstrap/reconciler.py": ["tests/extensions/bootstrap/test_reconciler.py"],
    "cluster/extensions/bootstrap/zones.py": ["tests/extensions/bootstrap/test_zones.py"],
    "cluster/failover/shutdowns/cluster_shutdown.py": ["tests/failover/shutdowns/test_cluster_shutdown.py"],
    "cluster/extensions/durability/commits.py": ["tests/extensions/durability/test_commit_steps.py"],
    "cluster/extensions/durability/election.py": ["tests/extensions/durability/test_election_steps.py"],
    "cluster/failover/election.py": _ELECTION_TESTS,
    "cluster/failover/election_delay.py": _ELECTION_TESTS,
    "cluster/failover/eligibility.py": _ELECTION_TESTS,
    "cluster/extensions/durability/lineage.py": ["tests/extensions/durability/test_lineage_steps.py"],
    "cluster/extensions/durability/takeover.py": ["tests/extensions/durability/test_takeover_steps.py"],
    "cluster/extensions/durability/takeover_cases.py": ["tests/extensions/durability/test_takeover_cases.py"],
    "cluster/failover/extensions/declared_restore.py": ["tests/failover/extensions/test_declared_restore.py"],
    "cluster/store/recovery/start_plan.py": ["tests/store/recovery/test_start_plan.py"],
    "cluster/store/replication/refill.py": ["tests/store/replication/test_refill.py"],
    "cluster/slots/exports.py": [f"tests/slots/test_{name}.py" for name in ("exports", "export_steps", "stale_files")],
    "cluster/slots/imports.py": [f"tests/slots/test_{name}.py" for name in ("imports", "import_steps", "stale_files")],
}

PROTECT_DATA: Final = {
    "dense-restarts": "node/data_set/**/*.py store/replication/refill.py store/replication/history.py "
    "store/replication/empty_master_guard.py store/replication/data_files.py store/recovery/start_plan.py",
    "dense-crashes": "failover/election*.py failover/eligibility.py failover/voting.py failover/manual.py "
    "failover/shutdowns/*.py base/role_gate.py store/replication/whole_stream.py "
    "gossip/failure_detection/extensions/*.py gossip/failure_detection/health.py",
    "dense-replacements": "extensions/bootstrap/assignments.py extensions/bootstrap/replacements.py "
    "extensions/bootstrap/reconciler.py",
    "dense-atomic-migrations": "slots/exports.py slots/imports.py slots/migration_engine.py slots/grant_inference.py "
    "slots/stale_files.py",
    "dense-sentinels": "sentinel/election.py sentinel/failover.py store/replication/requests.py",
    "dense-durable": "extensions/durability/commits.py extensions/durability/election.py "
    "extensions/durability/files.py extensions/durability/held.py extensions/durability/storage.py "
    "extensions/durability/replica_acks.py",
}
"""Patterns below ``cluster/``, by the generator that aims at them. checks/clauses.py and blind mutations use them."""

ALIASES: Final = {"forming": "bootstrap"}
"""Former package names that ``ONLY=`` still accepts."""
