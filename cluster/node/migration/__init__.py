"""Atomic slot migrations on a node: the adapter of the engine, its links, and the deletion of moved keys."""
