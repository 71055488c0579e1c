"""Saves and loads the RDB snapshots and the AOF of a running node. The formats are in cluster/store/persistence/.

* RDB: snapshots.py (``server.saving``), snapshot_sender.py (``server.sender``), snapshot_loader.py (``server.loader``),
  backups.py, follower_report.py.
* AOF: aof.py, aof_loading.py, aof_commands.py, aof_waits.py.
"""
