"""A cluster that forms itself from ``cluster-members``. Start reading at engine.py."""
