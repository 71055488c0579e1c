"""The I/O side of the cluster bus: listening, connecting, authenticating links, and driving the gossip engine."""
