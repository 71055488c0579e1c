"""Safety snapshots: a node keeps the keys that it erases, unless another node is known to have them.

Start at guard.py.
"""
