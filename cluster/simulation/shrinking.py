"""Shrinks a failing scenario script to the steps that are needed to reproduce the failure."""

from __future__ import annotations

import re

import attrs

from cluster.simulation.steps.table import StoryError
from cluster.simulation.story import Story, tell


def failure_of(story: Story) -> str | None:
    """Run a script, and return the text of its failure, or None. Raises StoryError."""
    try:
        tell(story)
    except StoryError:
        raise
    except Exception as failure:
        return f"{type(failure).__name__}: {failure}"
    return None


def shrink(story: Story, failure: str, runs_max: int = 200) -> Story:
    """Return the script with as few steps as still give a failure of the same kind.

    This is delta debugging: leave out one part after the other, first large ones, then single steps.
    The result is not strict, because a step may name a machine whose start was left out.
    """
    steps, size = story.steps, len(story.steps) // 2
    while size and runs_max > 0:
        start = 0
        while start < len(steps) and runs_max > 0:
            rest, runs_max = steps[:start] + steps[start + size :], runs_max - 1
            keeps_operator = ("call-operator" in rest) == ("call-operator" in steps)  # Without one, more runs fail.
            shorter = attrs.evolve(story, steps=rest, is_strict=False)
            if rest and keeps_operator and _kind_of(failure_of(shorter)) == _kind_of(failure):
                steps = rest
            else:
                start += size
        size //= 2
    return attrs.evolve(story, steps=steps, is_strict=False)


def as_test(story: Story) -> str:
    """Return the source of a test that repeats a script."""
    lines = "".join(f"        {step}\n" for step in story.steps)
    call = f"tell(Story({story.seed}, steps_in(steps), {story.settings}))".replace("'", '"')
    prefix = "r" * ("\\" in lines)
    return f'def test_seed_{story.seed}() -> None:\n    steps = {prefix}"""\n{lines}    """\n    {call}\n'


def _kind_of(failure: str | None) -> list[str]:
    """Return the first words of a failure, without names and numbers."""
    return [word for word in (failure or "").split() if re.fullmatch(r"[A-Za-z]+:?", word)][:7]
