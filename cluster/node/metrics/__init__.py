"""The HTTP port of ``metrics-port``. Except for readiness.py, a node imports this directory only if that port is on."""
