"""Automatic bootstrap: nodes create, join and repair a cluster from the address list in ``cluster-members``.

Each node periodically connects to every entry of that list to learn which node is there. An empty node then gets an
assignment (a shard, a role and slots) in a new cluster, as the replacement for a node that has lost its disk, or as an
additional node. This package does no I/O; cluster/node/bootstrap.py connects it to the bus and the resolver. Start
reading at engine.py.

* Discovery: discovery.py, node_info.py, discovery_view.py, cluster_identity.py.
* Assigning an empty node: assignments.py, replacements.py, scale_out.py, table.py, waiting.py.
* Nodes outside the cluster: spares.py, rejoin.py.
* Maintaining a running cluster: reconciler.py, zones.py, outages.py.
"""
