"""Master-replica replication with Redis's PSYNC2 protocol. The engine does no I/O; cluster/node/replication/ does.

* Engine: manager.py (start here), state.py, effects.py, server_view.py.
* Role changes: role.py, coordinated_failover.py.
* Synchronising a replica: requests.py, psync.py, full_sync.py, replica.py.
* Sending the stream: feed.py, feed_cron.py, backlog.py, unit_encoding.py, waits.py, foreign_commands.py.
* The replica's side: link.py, master_connection.py, stream.py, resume_points.py.
* Data loss: refill.py, empty_master_guard.py, data_files.py, history.py, lost_writes.py, stream_metadata.py.
* The proof that a replica has every write: whole_stream.py.
* Status: info.py for INFO, status.py for the cluster engine.
"""
