"""The commands of ``redis-cluster-cli``. Each computes a plan, and then executes it over client connections.

The package is an ordinary client of the cluster, and imports only leaf modules and ``cluster.slots``. The exceptions
are ``restore_files.py``, ``payloads.py`` and ``equality.py`` in ``loading/``, which use the server's RDB code.

- Command line: ``command_table`` declares the commands, ``command_words`` and ``command_line`` parse them, and
  ``commands`` runs them with a ``cli_context``. ``errors``, ``corrections``, ``interrupt`` and ``passwords`` handle
  failures, mistyped addresses, signals and secrets. ``unused_options`` notes options without effect.
  ``environment`` supplies defaults, and ``contacts`` chooses among several addresses.
- Connections: ``address``, ``connection``, ``connection_state``, ``tls``, ``open_files``, and ``causes`` of failures.
- Output: ``console``, ``cluster_table``, ``shared_lines``, ``printable``, ``amounts``.
- Reading the cluster's state: ``nodes/``.
- Commands by subject: ``membership/``, ``slots/``, ``backups/``, ``continuous/``, ``loading/``, ``comparing/``,
  ``recovery/``, ``inspection/``, ``watch/``.

Each CLI command that changes data needs a job in ``checks/tool_faults``, which runs it while a node has a fault.

Throughout the package, the *contact* is the node whose address the user gave, a *row* is a parsed line of CLUSTER
NODES, and ``words`` are the arguments of a command.
"""
