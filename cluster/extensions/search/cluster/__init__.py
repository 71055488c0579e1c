"""Search in a cluster: index definitions reach all nodes, and queries are scattered to all masters and gathered.

``routes`` decides whether a request needs other nodes. ``collecting`` is the coordinator, which is the node that the
client has asked, ``shard`` is a master's side, and ``messages`` is their wire format.
"""
