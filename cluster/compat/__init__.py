"""The servers that a node can answer like, and their differences."""
