"""TLS for clients, replication and the cluster bus.

* Settings and certificates: context.py, ciphersuites.py, expiry.py, reasons.py.
* Connections: stream.py (sans-IO), socket.py (a socket wrapper for trio tasks).
"""
