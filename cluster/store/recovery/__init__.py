"""The formats of the recovery files that a node writes and the CLI reads.

safety_snapshots.py covers the snapshots taken before a node erases keys. lost_writes_file.py covers the writes lost in
a failover. sidecars.py covers the files that describe the data files beside them.
"""
