"""Parsers for host names (hosts.py) and X.509 certificates (certificates.py)."""
