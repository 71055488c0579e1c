"""The I/O side of the cluster bus: listening, connecting, authenticating links, and driving the gossip engine.

* Running the engine: bus.py (start here), outbox.py, time_slice.py, connection.py, actions.py, debug_log.py.
* Establishing connections: listener.py, dialer.py, connecting.py, sockets.py.
* Authentication: admission.py decides who may use the bus. token_handshake.py proves a cluster token or a key of
  member_keys.py, and message_auth.py then signs and verifies all bytes. auth_failures.py counts and logs refusals.
* Host liveness: probes.py.
"""
