"""The commands of operators and of other nodes. Applications seldom send them, so they are not compiled.

* Cluster: cluster.py, ``cluster_*.py``, migrate.py.
* Server: server.py, replication.py, persistence.py, acl.py, client_filters.py, modules.py.
* Inspection: introspection.py, command_logs.py, latency.py, hot_keys.py with top_keys.py, memory.py, lolwut.py.
* DEBUG: debug.py, table_statistics.py.
* The HELP of every command with subcommands: help_texts.py.
"""
