"""The other rules of failover that the Redis Cluster specification does not have.

* Faster and safer elections: vote_denials.py, newer_data.py.
* Masters that run but cannot serve: disk_failover.py, minority_failover.py.
* A restore that reverses a promotion: declared_restore.py.
* Slot commands in durable shards, and slot owners in atomic slot migration: durable_slots.py, slot_owners.py.
"""
