"""The I/O side of replication. The protocol is in cluster/store/replication/.

* Entry point: adapter.py.
* On a replica: master_link.py, snapshot_receiver.py, snapshot_check.py, master_stream.py, read_delay.py.
* Saving writes that a resync would discard: lost_writes.py.
* On a master: replica_types.py.
"""
