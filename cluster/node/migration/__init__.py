"""The I/O side of atomic slot migration. The protocol is in cluster/slots/migration_engine.py.

* Entry point: adapter.py (``server.migrations``).
* Source: export_link.py, snapshot_child.py, slot_writes.py, byte_queue.py, cached_keys.py.
* Target: import_link.py, import_stream.py, headroom.py.
* Both sides: ledger_records.py, held_replies.py, libraries.py, trimming.py.
* Valkey as the target: target_types.py, valkey_replicas.py.
* The source of a key-by-key migration: keys_in_doubt.py.
"""
