"""The place of the rule SentinelElections."""

from cluster.simulation.swarm.judge.rule import Rule


class SentinelElections(Rule):
    """A rule that hears nothing yet."""
