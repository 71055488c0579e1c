"""Reads and parses what nodes report about themselves and the cluster.

- Topology: ``node_table`` parses CLUSTER NODES, ``view`` discovers all nodes from one, and ``lookup`` finds the
  one that a user names. ``failure_domains`` groups them by zone or host, ``peer_address`` tells how they reach each
  other, and ``published_ports`` how the CLI reaches them in containers.
- Capabilities: ``versions``, ``types``, ``databases``.
- Configuration: ``node_config``, ``indexes``, ``tokens``, ``user_rules``, ``user_export``, ``user_differences``.
- Shards: ``durable_shards``, ``failing_replicas``, and ``plain_shards`` for the port for standalone clients.
- Copies: ``copy_checks`` has the check and the account of all commands that copy keys, and ``clocks`` compares times.
- Mistakes in the setup: ``replica_links`` finds replicas that cannot sync.
"""
