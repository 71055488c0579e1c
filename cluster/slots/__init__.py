"""Hash slots: mapping keys to slots, MOVED and ASK redirection, and atomic slot migration. No module does I/O.

* Slots and routing: hashing.py, hash_tags.py, ranges.py, routing.py; rounding.py for the CLI's plans.
* Shards: placement.py assigns slots and replicas in a new cluster; shard_rules.py tells ordinary from durable shards.
* The migration protocol: migration_engine.py (start here), exports.py for the source, imports.py for the target.
* Its shared types and parsers: migration_context.py, migration_effects.py, migration_requests.py, migration_errors.py.
* The phases of a migrating slot, their transitions, and their record in the stream and in files: ledger.py.
* Recovery after a failover or restart: grant_inference.py, stale_files.py.

cluster/gossip/ownership/ decides which node owns a slot.
"""
