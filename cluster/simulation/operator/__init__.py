"""Script steps that simulate an operator who runs the real CLI and follows the manual.

- Running and verifying a command: ``job``, ``loading``, ``canary_keys``, ``commands``.
- Routine operations: ``membership``, ``slots``, ``backups``, ``continuous_backup``, ``routines``, ``updates``.
- Errors and repairs: ``mistakes``, ``advice``, ``recovery``.
"""
