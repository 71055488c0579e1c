"""Parsers for host names and X.509 certificates."""
