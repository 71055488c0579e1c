"""The adapter of durable shards. The rest of the node reaches it through ``server.shard``."""
