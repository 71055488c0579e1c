"""The I/O side of the cluster bus: listening, connecting, authenticating links, and driving the gossip engine.

* Running the engine: bus.py (start here), outbox.py, time_slice.py, connection.py, actions.py, debug_log.py.
* Establishing connections: listener.py, dialer.py, connecting.py, sockets.py.
* Authentication: with a cluster token, the bus gets only links that have passed token_handshake.py, and message_auth.py
  signs and verifies all their bytes. auth_failures.py counts and logs rejections.
* Host liveness: probes.py.
"""
