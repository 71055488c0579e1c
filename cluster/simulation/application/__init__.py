"""Runs an unmodified Python application in the simulator, by patching the standard library during a run.

- Entry point and state: ``hosting`` (start here), ``run``, ``instance``, ``process``.
- Patching: ``names``, ``aliases``.
- Concurrency: ``scheduling``, ``threads``, ``locks``, ``loops``, ``signals``.
- Network: ``sockets``, ``polling``, ``lookup``, ``clients``.
- Determinism: ``clocks``, ``randomness``, ``order``, ``garbage``.
- Isolation from the real system, and its errors: ``guards``, ``seccomp``, ``refusals``, ``code_locations``.
"""
