"""The place of the rule Moves."""

from cluster.simulation.swarm.judge.rule import Rule


class Moves(Rule):
    """A rule that hears nothing yet."""
