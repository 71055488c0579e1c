"""Search: indexes over hashes and documents, and queries.

A node imports this directory at its first index or command.
"""
