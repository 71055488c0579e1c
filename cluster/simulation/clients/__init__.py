"""The simulated applications: their connections, their keys and their requests."""
