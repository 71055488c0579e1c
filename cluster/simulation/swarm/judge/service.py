"""The place of the rule Service."""

from cluster.simulation.swarm.judge.rule import Rule


class Service(Rule):
    """A rule that hears nothing yet."""
