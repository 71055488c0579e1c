"""The commands that migrate hash slots, and ``fix``, which repairs slot ownership.

- Planning: ``reshard``, ``rebalance``, and for ``--by``, ``slot_costs`` and ``cost_plan``.
- Execution: ``transfers`` runs ``migration_checks``, and then ``atomic_migration`` or ``key_migration``.
- Status: ``migration_jobs``, ``new_owners``.
- Repair: ``fix``, ``fix_evidence``, ``fix_plan``, ``fix_ranges``.
"""
