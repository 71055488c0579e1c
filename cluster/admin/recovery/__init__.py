"""``lost-writes``: lists the writes that a failover has lost, and the keys that only safety snapshots have.

``lost_writes`` is the command. ``safety_snapshot_search`` and ``safety_snapshot_review`` find safety snapshots and
compare them with the cluster.
"""
