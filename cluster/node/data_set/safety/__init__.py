"""Writes a safety snapshot before the node discards keys that no other node is known to have.

* Entry point: guard.py (``server.data.erase_guard``).
* Deciding whether a snapshot is needed: ../evidence.py, ../full_sync.py, former_master.py.
* Writing and retention: writing.py, directory.py, disk_reserve.py.
* Alarms and warnings: files.py, comparison.py, samples.py.
"""
