"""The fault matrix: every combination from short lists of faults, roles and shards, checked against one invariant."""
