"""The start and the end of a server's process. Only this package creates a ``Server``.

launch.py reads the configuration and opens the client ports. Then start.py runs a node, or sentinel.py a Sentinel, and
both hand their sockets to the server with ports.py.
"""
