"""What goes beyond Redis Cluster 7.0: durable shards, bootstrap, sharing, history, JSON and search."""
