"""Finds out which data this node has loaded, and records what lets it compare that data with other nodes'.

A start examines the files once, and describes them in one immutable value (cluster/store/replication/data_files.py).
docs/how-it-works/master-restart.md has the rules that use it.

* Which files were loaded: own_files.py (start here), file_digests.py.
* Who has newer data: history_tracker.py, and old_aof_record.py for an append-only file of Hashslot 0.9.
* Whom a starting master asks for newer data: known_replicas.py.
* Data that a node must keep: discarded_files.py, ignored_files.py.
* Snapshots of a node without persistence: shutdown_snapshot.py.
* A replaced master or a declared restore under Sentinel: sentinels.py.

cluster/store/recovery/sidecars.py reads and writes the small files beside the data in which these modules keep their
records.
"""
