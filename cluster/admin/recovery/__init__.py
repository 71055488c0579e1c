"""``lost-writes``: the writes that a failover lost, and their way back."""
