"""Mutation testing: small deliberate bugs that the simulator must find.

    make mutations MINUTES=10 ONLY=second-vote
    python -m tests.simulation.mutations --list

Each row of :data:`MUTATIONS`, collected from ``subjects/``, replaces a piece of source with a wrong one. The command
applies one row at a time to a copy of the package, and runs seeds until a check fails or time runs out. A row that
names a test runs that test instead. Limits are in CPU time, so that a busy machine finds as much as an idle one.
``search`` measures how soon the dense generators find a row without its script.
"""

import importlib
import pkgutil
from pathlib import Path

from tests.simulation.mutations import subjects
from tests.simulation.mutations.mutation import Mutation

__all__ = ["MUTATIONS", "ROOT", "Mutation"]

ROOT = Path(__file__).parents[3]
MUTATIONS: list[Mutation] = [
    mutation
    for module in pkgutil.iter_modules(subjects.__path__, f"{subjects.__name__}.")
    for mutation in importlib.import_module(module.name).MUTATIONS
]
