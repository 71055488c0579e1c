"""The nodes of a cluster as they describe themselves: their table, versions, databases, settings and shards."""
