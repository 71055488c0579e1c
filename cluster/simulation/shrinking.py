"""Shrinks a failing scenario script to the steps that are needed to reproduce the failure."""

from __future__ import annotations

import contextlib
import re

import attrs

from cluster.simulation.script import Script, run
from cluster.simulation.steps.table import ScriptError


def failure_of(script: Script) -> str | None:
    """Run a script, and return the text of its failure, or None. Raises ScriptError."""
    try:
        run(script)
    except ScriptError:
        raise
    except Exception as failure:
        return f"{type(failure).__name__}: {failure}"
    return None


def shrink(script: Script, failure: str, runs_max: int = 200) -> Script:
    """Return the script with as few steps as still give a failure of the same kind.

    This is delta debugging: leave out one part after the other, first large ones, then single steps.
    The result is not strict, because a step may name a machine whose start was left out.
    """
    steps = _steps_until_failure(script)
    size = len(steps) // 2
    while size and runs_max > 0:
        start = 0
        while start < len(steps) and runs_max > 0:
            rest, runs_max = steps[:start] + steps[start + size :], runs_max - 1
            keeps_operator = ("call-operator" in rest) == ("call-operator" in steps)  # Without one, more runs fail.
            shorter = attrs.evolve(script, steps=rest, is_strict=False)
            if rest and keeps_operator and _kind_of(failure_of(shorter)) == _kind_of(failure):
                steps = rest
            else:
                start += size
        size //= 2
    return attrs.evolve(script, steps=steps, is_strict=False)


def _steps_until_failure(script: Script) -> tuple[str, ...]:
    """Return the steps that have begun when a script fails. The later ones would only slow each attempt down."""
    begun: list[str] = []
    with contextlib.suppress(Exception):
        run(script, on_step=begun.append)
    return script.steps[: len(begun)]


def as_test(script: Script) -> str:
    """Return the source of a test that repeats a script."""
    lines = "".join(f"        {step}\n" for step in script.steps)
    call = f"run(Script({script.seed}, steps_in(steps), {script.settings}))".replace("'", '"')
    prefix = "r" * ("\\" in lines)
    return f'def test_seed_{script.seed}() -> None:\n    steps = {prefix}"""\n{lines}    """\n    {call}\n'


def _kind_of(failure: str | None) -> list[str]:
    """Return the first words of a failure, without names and numbers."""
    return [word for word in (failure or "").split() if re.fullmatch(r"[A-Za-z]+:?", word)][:7]
