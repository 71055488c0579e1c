"""The clients of a simulation: their connections, their keys and their requests."""
