"""The simulated network and machines, and the servers that run on them."""
