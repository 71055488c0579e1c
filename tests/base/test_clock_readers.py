"""The rule that only data follows the time which a test sets. Otherwise a stopped clock would stop periodic work."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

import cluster

pytestmark = pytest.mark.ci

READERS = {
    "commands/connection.py": "the overflow of a timeout",
    "commands/large_values.py": "the time to live of a moved key",
    "commands/management/migrate.py": "the time to live of a moved key",
    "commands/management/server.py": "TIME",
    "commands/stream_reading.py": "the idle time of an entry",
    "node/data_set/safety/comparison.py": "expired keys",
    "node/data_set/safety/files.py": "expired keys",
    "node/data_set/safety/samples.py": "expired keys",
    "node/monitoring/info.py": "server_time_usec and lru_clock",
    "node/persistence/snapshot_loader.py": "expired keys",
    "node/faults/set_time.py": "the length of a step",
    "store/keyspace/keyspace.py": "expired keys",
    "extensions/search/catalog.py": "expired fields",
    "extensions/search/long_queries.py": "expired keys, after a piece of a query",
}


def test_only_data_follows_the_time_of_a_test() -> None:
    root = Path(cluster.__file__).parent
    reading = re.compile(r"(?<!keyspace\.now_ms = )\bclock\.unix_[mu]s\b")
    found = {str(path.relative_to(root)) for path in root.rglob("*.py") if reading.search(path.read_text())}
    assert {name for name in found if not name.startswith("admin/")} == set(READERS), "use clock.system_unix_ms"
