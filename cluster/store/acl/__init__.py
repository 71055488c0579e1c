"""Access control lists, following acl.c of Redis 7.0.15. This package does no I/O and reads no clock.

* Entry point: access.py (``server.acl``).
* Users and rules: users.py, passwords.py, selectors.py, catalog.py, databases.py, errors.py.
* Permission checks: checks.py, key_names.py, log.py.
* Text formats: describe.py, file.py.
"""
