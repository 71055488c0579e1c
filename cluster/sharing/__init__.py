"""Named records that are equal on all nodes of a cluster, such as users and function libraries."""
