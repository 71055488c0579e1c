"""Durable shards: Raft within one shard, so that a failover loses no acknowledged write.

The master is Raft's leader and the replication stream is its log. The master executes a write at once, appends a
numbered log marker to the stream, and holds the reply until a majority of the shard's members has acknowledged that
marker. The members elect their master themselves. This package does no I/O; cluster/node/durable/ connects it to the
server. Start reading at engine.py.

* State and messages: shard.py, records.py, invariants.py.
* Committing writes: commits.py, group_commit.py, held.py, identities.py, replica_acks.py.
* Elections: election.py, step_down.py.
* Membership and mode: shard_configs.py, members.py, mode_changes.py.
* Slot ownership: slots.py, later_owners.py.
* Persistence: files.py, storage.py.
* The replication link: stream_retention.py, stream_watchdog.py, failed_commands.py.
* Recovery without a majority: takeover.py, takeover_cases.py, takeover_slots.py, lineage.py.
"""
