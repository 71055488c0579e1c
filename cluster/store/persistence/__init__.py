"""RDB snapshots, the append-only file (AOF) and DUMP payloads, in Redis's formats.

* Snapshots: snapshot.py (start here), saver.py, child.py, snapshot_head.py; slot_snapshot.py and
  slot_parts.py for slot migration.
* AOF: aof.py (start here), aof_adapter.py, aof_directory.py, aof_manifest.py, aof_reader.py, aof_rewrite.py,
  aof_base_writer.py. Its position in the replication stream: aof_marks.py, aof_position.py.
* Reading RDB: rdb_reader.py, rdb_cursor.py, rdb_entries.py, rdb_values.py, value_reader.py, damaged_values.py,
  rdb_imports.py.
* Writing RDB: rdb_writer.py, rdb_layouts.py, collection_types.py.
* Encodings: rdb_format.py, crc64.py, listpack.py, intset.py, ziplist.py, zipmap.py, stream_layout.py, stream_extent.py.
* Types that Redis 7.0 lacks: added_types.py, module_fields.py, expiring_hash_layout.py, hash_templates.py,
  vector_set_layout.py.
* Payloads: dump_payload.py, chunks.py, function_payload.py.
"""
