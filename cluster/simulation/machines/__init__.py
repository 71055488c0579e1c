"""The machines of a simulation: nodes, Sentinels, the tool, and the bus between the nodes."""
