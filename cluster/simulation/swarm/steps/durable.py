"""The steps about durable."""

from typing import Final

from cluster.simulation.swarm.steps.flow import Steps

STEPS: Final[Steps] = {}
