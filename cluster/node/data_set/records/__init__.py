"""What a node records about its data, so that its next start can tell whose files it finds, and who has newer data.

docs/how-it-works/master-restart.md has the rules that use these records.

* Which files the node has left: own_files.py (start here), file_digests.py.
* Who has newer data: history_tracker.py, and old_aof_record.py for an append-only file of Hashslot 0.9.
* Whom a starting master asks for newer data: known_replicas.py.
* Data that a node must keep: discarded_files.py, ignored_files.py.
* Snapshots of a node without persistence: shutdown_snapshot.py.
* A replaced master or a declared restore under Sentinel: sentinels.py.

cluster/store/recovery/sidecars.py reads and writes the small files beside the data in which these modules keep their
records.
"""
