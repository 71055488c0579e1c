"""Applies the ACL users, function libraries and search indexes that extensions/sharing/ replicates to all nodes.

* Entry points: start.py, adapter.py (``server.sharing``, which is None while nothing is shared).
* Record types: kind.py (the base class), users.py with user_lines.py and earlier_lines.py, libraries.py, indexes.py.
"""

from typing import Final

INDEXES_NUMBER: Final = 2
INDEXES_NAME: Final = "indexes"
"""The number and the name of the kind for indexes, which a node needs before it imports that kind."""
FUNCTIONS_NAME: Final = "functions"
