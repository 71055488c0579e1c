"""The history of a cluster: the events that each node notes, and their words."""
