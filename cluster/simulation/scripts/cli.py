"""The scenarios with the real ``redis-cluster-cli``."""

from typing import Final

from cluster.simulation.scenario import Scenario
from cluster.simulation.tables.cli_operations import CLI_OPERATIONS

_CACHE: Final = """
    # A cache puts the snapshot of a shutdown aside, within a second of its start.
    set appendonly no; set save ''; cluster 2 1; clients log; burst 300; wait 300
    shutdown; tool check at:node0; expect-status 0; expect-no-loss; wait 1000
    kill shard0; start node0; expect node0 empty
"""
_SLOW_BACKUP: Final = """
    # No master resumes its writes until all have forked.
    cluster 1 1 1; clients log; wait 300
    slow-down 25; meanwhile wait 100, burst 700 15; backup
    repair-network; restore --replace
"""

SCENARIOS: Final = {
    "cli": Scenario(
        "an operator uses the real redis-cluster-cli during faults, and follows the how-to pages",
        only=" ".join(CLI_OPERATIONS),
    ),
    "continuous-backup": Scenario(
        "backup --follow records servers under faults, and some of its points are restored",
        only="continuous-backup continuous-backup-of-migration",
    ),
    "cli-cache": Scenario(
        "a cache keeps its data over shutdown, and a later crash of a shard brings no old data back", (_CACHE,)
    ),
    "cli-slow-backup": Scenario("the masters get the commands of a backup at different times", (_SLOW_BACKUP,)),
}
