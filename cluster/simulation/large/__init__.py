"""Clusters of hundreds of nodes. Their nodes are thin: the real cluster engine, without data, disk or replication."""
