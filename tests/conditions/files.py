"""The files whose rules decide who keeps data, each with its direct tests."""

from typing import Final

TESTS: Final = {
    "cluster/forming/calls.py": ["tests/forming/test_calls.py"],
    "cluster/forming/cards.py": ["tests/forming/test_cards.py"],
    "cluster/forming/comeback.py": ["tests/forming/test_comeback.py"],
    "cluster/forming/engine.py": ["tests/forming/test_engine.py"],
    "cluster/forming/heirs.py": ["tests/forming/test_heirs.py"],
    "cluster/forming/neighbours.py": ["tests/forming/test_neighbours.py"],
    "cluster/forming/newcomers.py": ["tests/forming/test_newcomers.py"],
    "cluster/forming/outages.py": ["tests/forming/test_outages.py"],
    "cluster/forming/places.py": ["tests/forming/test_places.py"],
    "cluster/forming/spares.py": ["tests/forming/test_spares.py"],
    "cluster/forming/survey.py": ["tests/forming/test_survey.py"],
    "cluster/forming/table.py": ["tests/forming/test_table.py"],
    "cluster/forming/upkeep.py": ["tests/forming/test_upkeep.py"],
    "cluster/forming/zones.py": ["tests/forming/test_zones.py"],
    "cluster/failover/whole_stop.py": ["tests/failover/test_whole_stop.py"],
    "cluster/durability/lineage.py": ["tests/durability/test_lineage_steps.py"],
    "cluster/durability/takeover.py": ["tests/durability/test_takeover_steps.py"],
    "cluster/durability/takeover_cases.py": ["tests/durability/test_takeover_cases.py"],
    "cluster/failover/lent_role.py": [f"tests/failover/test_lent_role{end}.py" for end in ("", "_steps")],
    "cluster/failover/lost_data_wait.py": [f"tests/failover/test_lost_data_wait{end}.py" for end in ("", "_steps")],
    "cluster/slots/exports.py": [f"tests/slots/test_{name}.py" for name in ("exports", "export_steps", "old_files")],
    "cluster/slots/imports.py": [f"tests/slots/test_{name}.py" for name in ("imports", "import_steps", "old_files")],
}
