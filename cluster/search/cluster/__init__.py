"""Search in a cluster: changes of definitions reach all nodes, and a query collects its parts from all masters."""
