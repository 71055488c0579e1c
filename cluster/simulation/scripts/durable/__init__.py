"""The scenarios with durable shards.

Generated scenarios are defined here. Fixed scripts share ``setup``, and are in ``elections``, ``files``, ``members``,
``returns``, ``switching`` and ``takeovers``.
"""

from typing import Final

from cluster.simulation.scenario import Scenario
from cluster.simulation.scripts.durable import elections, files, members, returns, switching, takeovers

_SHAPES: Final = "one-durable-shard on-request-shard five-members two-durable-shards"
_DENSE: Final = (
    "one-durable-shard on-request-shard strings log pairs client-durable no-operation failover rewrite full-copy "
    "isolated-master takeover-beside-members pause-durable-writes forget-member reset-member"
)
"""Many faults take long to heal. So the clusters and the values are small."""

SCENARIOS: Final = {
    "durable": Scenario("random faults in durable shards", only=f"{_SHAPES} aof-always"),
    "durable-implied": Scenario("the same with a configuration that has no persistence", only=f"{_SHAPES} no-files"),
    "durable-resharding": Scenario(
        "slots move between durable shards whose nodes fail",
        only="two-durable-shards aof-always reshard",
        faults_at_once=(1, 2, 2),
    ),
    "durable-dense": Scenario(
        "many faults within a second, and an operator's commands", only=_DENSE, faults_at_once=(4, 5, 6)
    ),
    **{
        name: scenario
        for subject in (elections, takeovers, files, returns, members, switching)
        for name, scenario in subject.SCENARIOS.items()
    },
}
