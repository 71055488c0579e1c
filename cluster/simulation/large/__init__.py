"""Simulates hundreds of nodes by running only the cluster engine, without data, disk or replication.

``node`` is such a lightweight node, and ``world`` builds a cluster of them.
"""
