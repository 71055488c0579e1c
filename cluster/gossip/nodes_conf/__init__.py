"""Reading and writing nodes.conf, the file in which a node persists its view of the cluster."""
