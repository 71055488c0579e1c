"""Connects the durability engine (cluster/extensions/durability/) to the server's event loop, clients and files.

Each event-loop iteration calls the adapter twice. ``append_marker`` adds a log marker to the replication stream before
nodes.conf is saved, and ``store_and_acknowledge`` writes the append-only file afterwards. Replies, and PUBLISH messages
for other nodes, wait until a majority has acknowledged that marker.

* The interface for the rest of the node, ``server.shard``: hooks.py, and adapter.py for durable shards.
* Replies that wait for a commit: held_output.py.
* The record by which a start detects a truncated append-only file: synced_record.py.
* Disk errors: disk_monitor.py.
"""
