"""Clusters that form themselves from ``cluster-members``, while machines fail, lose their disks and move."""
