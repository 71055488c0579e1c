"""The simulator's built-in clients, which generate load and report every reply to the invariant checker.

``items`` and ``keys`` model the data, and ``writes`` generates commands. ``client`` sends them over a ``connection``,
and ``applications`` manages all clients of a world.
"""
