"""The operations of ``redis-cluster-cli``. Each makes a plan as values, then executes it over client connections.

The package is a client of the cluster. It imports no server code, only the leaf modules and ``cluster.slots``.
The exceptions are ``restore_files`` and ``payloads``, which read and convert the RDB format.
Reading order: ``address`` and ``connection`` (one node), ``node_table`` and ``view`` (the cluster as its nodes describe
it), ``console`` (the terminal), ``cli_context`` (the argument of all operations), then one module per operation.
``command_table`` lists the commands and their options, and ``command_line`` parses them.
"""
