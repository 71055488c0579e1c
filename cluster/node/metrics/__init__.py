"""The HTTP port of ``metrics-port``. Except for readiness.py, a node imports this folder only if that port is on."""
