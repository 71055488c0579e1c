"""The commands that make a cluster, and that add, replace, remove and stop its nodes."""
