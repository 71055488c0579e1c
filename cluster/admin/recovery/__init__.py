"""``lost-writes``: lists the writes that a failover has lost, and reapplies those that are safe.

``lost_writes`` is the command, ``lost_write_groups`` groups dependent writes, and ``successor`` applies them to the new
master. ``safety_snapshot_search`` and ``safety_snapshot_review`` find safety snapshots and compare them with the
cluster.
"""
