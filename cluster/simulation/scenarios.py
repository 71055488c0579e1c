"""The scenarios that ``--scenario`` accepts, collected from ``scripts/``."""

from typing import Final

from cluster.simulation.scenario import Scenario
from cluster.simulation.scripts import (
    cli,
    crashes,
    durable,
    elections,
    failovers,
    members,
    migrations,
    restarts,
    sentinels,
    storage,
)

DEFAULT: Final = "random"
_SUBJECTS: Final = (failovers, elections, crashes, restarts, sentinels, durable, migrations, storage, members, cli)

SCENARIOS: Final = {
    DEFAULT: Scenario("random setups, workloads, operations and faults"),
    "swarm": Scenario("an alias of the default"),
    **{name: scenario for subject in _SUBJECTS for name, scenario in subject.SCENARIOS.items()},
}
FORMER_NAMES: Final = {
    "crashes-without-heir": "crashes-without-successor",
    "durable-absent": "durable-switch-on",
    "durable-beginnings": "durable-switch-missed",
    "durable-copies": "durable-full-syncs",
    "durable-deaf": "durable-bus-only",
    "durable-leavers": "durable-moved-master",
    "durable-orders": "durable-switch-off",
    "durable-silence": "durable-unresponsive",
    "durable-silence-of-five": "durable-unresponsive-of-five",
    "members-founding": "members-bootstrap",
    "moves-stories": "moves-rules",
    "old-failure-marks": "stale-fail-flags",
    "partial-cut": "partial-partition",
    "planned-failovers": "manual-failovers",
    "random-silence": "random-unresponsive-hosts",
    "restart-planned": "restart-graceful",
    "silent-master": "unresponsive-master",
    "silent-master-without-heir": "unresponsive-master-without-successor",
    "storage-stories": "storage-timings",
    "tool": "cli",
    "tool-cache": "cli-cache",
    "tool-far-backup": "cli-slow-backup",
}
"""The names of 0.5, which ``--scenario`` still accepts."""
