"""The command handlers. store/sessions/registry.py states their contract, and strings.py is a good first example.

* Strings: strings.py, bounded_counters.py, lcs.py, bitmaps.py, bitfield.py, hyperloglog.py.
* Hashes: hashes.py, expiring_fields.py, field_arguments.py.
* Lists and sets: lists.py, blocking_lists.py, sets.py.
* Sorted sets: sorted_sets.py, sorted_set_ranges.py, sorted_set_algebra.py, blocking_sorted_sets.py, geo.py.
* Streams: streams.py and ``stream_*.py``.
* Module types: vector_sets.py, vector_filters.py, modules.py (JSON and search).
* Any key: keys.py, existence.py, encodings.py, sort.py, sorted_runs.py, dump.py, chunks.py, large_values.py.
* Connections: connection.py, ping.py, client_caching.py, pubsub.py.
* Transactions and Lua: transactions.py, scripting.py, functions.py.
* Administration and node-to-node commands: management/.
* handlers.py imports the modules of its directory.
"""
