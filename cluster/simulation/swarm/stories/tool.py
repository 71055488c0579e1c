"""The scenarios about tool."""

from typing import Final

from cluster.simulation.swarm.scenario import Scenario

SCENARIOS: Final[dict[str, Scenario]] = {}
