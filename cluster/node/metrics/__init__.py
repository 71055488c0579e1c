"""The HTTP port of ``metrics-port``. A node imports this folder only if that port is on."""
