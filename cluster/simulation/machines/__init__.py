"""The machines of a simulation: nodes, Sentinels, the CLI, and the bus between the nodes."""
