"""What a start does with the files that it finds, and the formats of the files that help to recover data.

start_plan.py has the rules of a start, and file_records.py the records on which they rest, which sidecars.py reads and
writes. safety_snapshots.py covers the snapshots taken before a node erases keys, and lost_writes_file.py the writes
lost in a failover. The CLI reads those two.
"""
