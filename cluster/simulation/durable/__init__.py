"""The simulation of durable shards: nodes, clients, faults and scenarios."""
