"""The simulated operating system. It implements the interfaces of cluster/base/machine, and knows nothing of Redis.

- Time and execution: ``scheduler``, ``host``, ``process``, ``threads``, ``loop``.
- I/O: ``descriptors``, ``files`` on a ``disk``, ``sockets`` with ``keepalive`` on a ``network``, and
  ``failing_calls`` for injected errors.
- The simulator's own process: ``cores``, ``hashes``.
"""
