"""The log lines that Valkey 9.1 has reworded. Code logs the texts of Redis 7.0, which pass :func:`reworded_line`.

The tables list beginnings of lines. Only the beginning changes, so a host named ``redis-master`` keeps its name.
"""

from __future__ import annotations

import re
from typing import Final

from cluster.base.settings import Settings

_WORDS: Final = {"master": "primary", "Master": "Primary", "MASTER": "PRIMARY", "Redis": "Valkey", "redis": "valkey"}
_WORD: Final = re.compile("|".join(_WORDS))
_WITH_OTHER_WORDS: Final = (
    # Start and end
    "oO0OoO0OoO0Oo Redis is starting",
    "Redis is now ready to exit",
    "Redis forked for debugging",
    "Redis synchronous debugging",
    # The link of a replica
    "(Non critical) Master does not understand",
    "Bad protocol from MASTER",
    "Before turning into a replica, using my own master parameters to synthesize a cached master: I may be able to "
    "synchronize with the new master",
    "Caching the disconnected master",
    "Connecting to MASTER",
    "Connection with master lost",
    "Discarding previously cached master",
    "Error reply to PING from master",
    "Full resync from master",
    "MASTER MODE enabled",
    "MASTER aborted replication",
    "MASTER timeout",
    "Master did not",
    "Master does not support PSYNC",
    "Master is currently unable",
    "Master replication ID changed",
    "Master replied",
    "Partial resynchronization not possible (no cached master)",
    "Reconnecting to MASTER",
    "REPLICAOF would result into synchronization with the master",
    "Successful partial resynchronization with master",
    "Timeout connecting to the MASTER",
    "Timeout receiving bulk data from MASTER... If the problem persists try to set the 'repl-timeout' parameter in "
    "redis.conf",
    "Unable to AUTH to MASTER",
    "Unable to connect to MASTER",
    "Unexpected reply to PSYNC from master",
    "WARNING: Receiving inline protocol from master, master stream corruption? Closing the master connection and "
    "discarding the cached master",
    "== CRITICAL == This master is sending an error",
    "== CRITICAL == This replica is sending an error to its master",
    # The snapshot that a replica loads
    "MASTER <-> REPLICA sync: Master accepted",
    "MASTER <-> REPLICA sync: receiving streamed RDB from master",
    "MASTER <-> REPLICA sync: receiving * bytes from master",
    "MASTER <-> REPLICA sync",
    "Failed enabling the AOF after successful master",
    "Failed trying to load the MASTER",
    "Failed trying to rename the temp DB into * in MASTER",
    "Failed trying to sync the temp DB to disk in MASTER",
    "FATAL: this replica instance finished the synchronization with its master",
    "I/O error trying to sync with MASTER",
    "I/O error reading bulk count from MASTER",
    "I/O error writing to MASTER",
    "Opening the temp file needed for MASTER",
    "Removing the RDB file obtained from the master",
    "Replica is about to load the RDB file received from the master",
    "Write error or short write writing to the DB dump file needed for MASTER",
    # Cluster mode
    "All master replication stream processed",
    "Clear FAIL state for node *: master without slots",
    "Currently unable to failover: Disconnected from master",
    "Failover auth denied to *: it is a master",
    "Failover auth denied to *: I don't know its master",
    "Failover auth denied to *: its master",
    "Failover election won: I'm the new master",
    "Migrating to orphaned master",
    "Received replication offset for paused master",
    "Taking over the master",
)
_WITH_OTHER_TEXT: Final = {
    "AOF write error looks solved, Redis can": "AOF write error looks solved. The server can",
    "Background transfer ": "Background RDB transfer ",
    "configEpoch updated after importing": "ConfigEpoch updated after importing",
    "Redis needs to enable the AOF": "The server needs to enable the AOF",
    "WARNING: configEpoch collision": "configEpoch collision",
}


def _in_valkeys_words(line: str) -> str:
    for old, new in _WITH_OTHER_TEXT.items():
        if line.startswith(old):
            return new + line[len(old) :]
    for beginning in _WITH_OTHER_WORDS:
        before, gap, after = beginning.partition("*")  # The star stands for a name or a number.
        if line.startswith(before) and after in line[len(before) :]:
            rest = line[len(before) :]
            return _with_other_words(before) + (rest.replace(after, _with_other_words(after), 1) if gap else rest)
    return line


def _with_other_words(text: str) -> str:
    return _WORD.sub(lambda word: _WORDS[word[0]], text)


def reworded_line(line: str, settings: Settings) -> str:
    """Return a log line of Redis 7.0 in the words of the node's compatibility mode."""
    return _in_valkeys_words(line) if settings.compat_mode.has_valkey_words else line
