"""The conditions that a run must meet: of the cluster, of its clients' writes and of its replication streams."""
