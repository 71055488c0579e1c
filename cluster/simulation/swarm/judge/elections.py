"""The place of the rule Elections."""

from cluster.simulation.swarm.judge.rule import Rule


class Elections(Rule):
    """A rule that hears nothing yet."""
