"""The files and tests of Redis's suites that are left out or fail, each with its reason."""

from __future__ import annotations

from typing import Final, NamedTuple

LEFT_OUT_FILES: Final = {
    "unit/type/list-common": "other files include it",
    "unit/printver": "it has no test",
    "unit/tls": "it runs only with the runner's option --tls",
    "integration/aof-race": "Redis's own list of files lacks it",
    "integration/corrupt-dump": "it expects the server to crash on damaged payloads",
    "integration/corrupt-dump-fuzzer": "it is a fuzzer",
    "integration/logging": "it crashes the server to read the crash report",
    "cluster/20-half-migrated-slot": "Redis has disabled its tests",
    "cluster/21-many-slot-migration": "Redis has disabled its tests",
    "sentinel/04-slave-selection": "it has no test",
}

SKIPPED_TESTS: Final = {
    "SRANDMEMBER with a dict containing long chain": "it needs the second table and the chains of Redis's rehashing",
    "Tracking invalidation message of eviction keys should be before response": (
        "it expects an eviction before a read; here the next write or a timer evicts"
    ),
}
"""Tests that fail, and then leave a setting behind that would fail later tests of their file."""


class Expected(NamedTuple):
    file: str
    test: str
    reason: str
    only_with_handover: bool = False
    """The test fails only with ``failover-behavior hashslot``."""
    depends_on_timing: bool = False
    """The test passes in some runs."""


EXPECTED_FAILURES: Final = (
    Expected(
        "unit/other",
        "Don't rehash if redis has child process",
        "it expects a table that doubles; tables here change one bucket at a time",
    ),
    Expected(
        "unit/multi",
        "MULTI propagation of XREADGROUP",
        "the stream also has an XGROUP SETID, which keeps a group's lag right on replicas",
    ),
    Expected(
        "cluster/27-endpoints",
        "Test restart will keep hostname information",
        "it looks for a restarted master first in CLUSTER SLOTS, but after the handover that node is a replica",
        only_with_handover=True,
    ),
    Expected(
        "cluster/28-cluster-shards",
        "Kill a node and tell the replica to immediately takeover",
        "the handover has already promoted the replica, which therefore refuses CLUSTER FAILOVER",
        only_with_handover=True,
    ),
)
