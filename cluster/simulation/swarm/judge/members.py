"""The place of the rule Members."""

from cluster.simulation.swarm.judge.rule import Rule


class Members(Rule):
    """A rule that hears nothing yet."""
