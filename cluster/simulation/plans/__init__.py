"""The faults of the scenarios for clusters without durable shards."""
