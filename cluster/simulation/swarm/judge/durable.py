"""The place of the rule DurableElections."""

from cluster.simulation.swarm.judge.rule import Rule


class DurableElections(Rule):
    """A rule that hears nothing yet."""
