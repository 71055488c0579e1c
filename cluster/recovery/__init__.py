"""The formats of safety snapshots and lost-writes files, which a node writes and the CLI reads."""
