"""``restore`` and ``import``, which write keys to a running cluster or server.

- Commands: ``restore``, ``restore_offline``, ``importing``.
- Input of a restore: ``restore_files``, ``held_files``, ``aof_replay``, ``selection``.
- Input of an import: ``source_snapshot``, or else SCAN.
- Shared with ``compare``: ``source_login``, ``source_account``, ``equality``, ``key_names``.
- Preflight checks: ``restore_plan``, ``restore_capacity``, ``restore_coverage``.
- Writing: ``key_loader`` converts values with ``payloads`` and sends them through ``key_router``. ``libraries`` and
  ``restore_users`` load functions and users.
- Surviving a failover of the target: ``replicas``, ``stale_masters``.
"""
