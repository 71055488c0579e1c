"""A node's data and its users: values, sessions, permissions, scripts, persistence and replication."""
