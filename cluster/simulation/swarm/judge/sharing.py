"""The place of the rule Sharing."""

from cluster.simulation.swarm.judge.rule import Rule


class Sharing(Rule):
    """A rule that hears nothing yet."""
