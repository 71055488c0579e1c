"""A named scenario: a set of fixed scripts, a dense generator, or a subset of the tables of generator.py."""

from __future__ import annotations

import attrs

from cluster.simulation.dense import dice
from cluster.simulation.generator import FAULTS_AT_ONCE, GeneratorOptions, generate
from cluster.simulation.script import steps_in


@attrs.frozen
class Scenario:
    """A row of the table for ``--scenario``."""

    text: str
    scripts: tuple[str, ...] = ()
    """Fixed scripts, which the seeds take in turn. Each begins with a comment that names the rule that it needs."""
    only: str = ""
    """Without fixed scripts: the rows from which a seed draws, as in generator.py."""
    beginning: str = ""
    """The steps before each script."""
    faults_at_once: tuple[int, ...] = FAULTS_AT_ONCE
    """Without fixed scripts: the numbers of faults that an episode can have."""
    generator: dice.Generator | None = None
    """A dense generator, which takes the place of the tables."""

    def steps(self, seed: int, generator_options: GeneratorOptions) -> tuple[str, ...]:
        """Return the steps of a seed. A fixed or dense script has its own length and its own nodes."""
        if self.generator is not None:
            return dice.generate(self.generator, seed)
        if self.scripts:
            return steps_in(f"{self.beginning}\n{self.scripts[seed % len(self.scripts)]}")
        return steps_in(self.beginning) + generate(seed, self.only.split(), generator_options, self.faults_at_once)
