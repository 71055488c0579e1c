"""The statistics of hash tables, for DEBUG HTSTATS and HTSTATS-KEY (dictGetStats in dict.c).

The table has a slot for each element, and grows with them. Chains are not counted.
"""

from __future__ import annotations

from typing import Final

from cluster.store.keyspace.database import Database

_NO_STATISTICS: Final = "No stats available for empty dictionaries\n"


def describe_database(database: Database) -> str:
    """Return the statistics of the keys and of the expiry times as text."""
    expires = database.count_expiring()
    lines = f"[Dictionary HT]\n{describe_table(len(database))}[Expires HT]\n"
    return lines + (f" number of elements: {expires}\n" if expires else _NO_STATISTICS)


def describe_table(size: int) -> str:
    """Return the statistics of a table with this number of elements."""
    if not size:
        return _NO_STATISTICS
    return f"""\
Hash table 0 stats (main hash table):
 table size: {size}
 number of elements: {size}
 different slots: {size}
 max chain length: 1
 avg chain length (counted): 1.00
 avg chain length (computed): 1.00
 Chain length distribution:
   1: {size} (100.00%)
"""
