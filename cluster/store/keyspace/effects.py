"""Effects that are no ordinary write: they go only to replicas or to the append-only file, or no client caused them.

Most effects are ordinary commands (``list[bytes]``) and go to both. The exceptions are subclasses, so that other
code needs no check for them.
"""

from __future__ import annotations


class ReplicasOnly(list[bytes]):
    """An effect that is not written to the append-only file, because it changes no data (PUBLISH)."""


class FileOnly(list[bytes]):
    """An effect that is not sent to replicas (redis.set_repl). Add it with ``Keyspace.propagate`` only."""


class Housekeeping(list[bytes]):
    """A deletion of expired, evicted or migrated data. It is not reported as a lost write after a failover."""
