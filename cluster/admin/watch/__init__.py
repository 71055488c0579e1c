"""``watch``: the live view of a cluster or of a Sentinel set."""
