"""The operations of ``redis-cluster-cli``. Each makes a plan as values, then executes it over client connections.

The package is a client of the cluster. It imports no server code, only the leaf modules and ``cluster.slots``.
The exceptions are ``loading/restore_files.py`` and ``loading/payloads.py``, which read and convert the RDB format.
Reading order: ``address`` and ``connection`` (one node), ``nodes/`` (the cluster as its nodes describe it), ``console``
(the terminal), ``cli_context`` (the argument of all operations), then one directory for each subject.
``command_table`` lists the commands and their options, and ``command_line`` parses them.
"""
