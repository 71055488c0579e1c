"""The client state and the command table that all command handlers share.

* Client state: session.py (start here), redirections.py.
* Command table: registry.py, records.py, metadata.py, key_positions.py, documentation.py, modules.py.
* State across clients: blocking.py, channels.py, keyspace_events.py, tracking.py, transactions.py, statistics.py.
* Helpers for handlers: arguments.py, scanning.py, help.py.
"""
