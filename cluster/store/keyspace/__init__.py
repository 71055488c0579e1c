"""The in-memory data set: databases, value types, expiry and eviction. The hash tables are in cluster/base/native/.

* Databases: database.py (start here), keyspace.py, effects.py, access/ (the handlers' interface to collections).
* Values: values.py, strings.py, lists.py, sets.py, sorted_sets.py, hashes.py, vector_sets.py, members.py, packed.py.
* Streams: streams.py, stream_ids.py, consumer_groups.py, group_progress.py, producers.py.
* Expiry: expiry.py, expiry_policy.py; for hash fields, expiring_hashes.py, field_expiry.py, field_schedule.py.
* Eviction and lazy freeing: eviction.py, reclaim.py.
* Slot migration: hidden_slots.py, slot_sizes.py.
* Algorithms: bits.py, hyperloglog.py, geohash.py, glob.py, block_dict.py, linked_dict.py, long_double.py, digest.py.
"""
