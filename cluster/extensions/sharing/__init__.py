"""Replicates ACL users, function libraries and index definitions to all nodes of a cluster, as versioned records.

records.py resolves conflicts, engine.py runs the anti-entropy protocol, and messages.py defines the formats.
"""
