"""The steps of scenario scripts. ``table`` lists them, and ../script.py explains the syntax.

- Script structure: ``setup``, ``flow``, ``expectations``, ``machine_names``.
- Faults: ``processes``, ``network``, ``disks``.
- Administration: ``admin_commands``, ``migrations``, ``members``, ``sharing``, ``sentinels``, ``durable``.
"""
