"""The link between the engine for shared records and a server: its clients, users, libraries, indexes and files."""

from typing import Final

INDEXES_NUMBER: Final = 2
INDEXES_NAME: Final = "indexes"
"""The number and the name of the kind for indexes, which a node needs before it imports that kind."""
