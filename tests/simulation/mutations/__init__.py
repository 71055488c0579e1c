"""Mutations: small errors in the engines, which the simulator must find.

Role        Each row of :data:`MUTATIONS` replaces a piece of source by a wrong one. The command applies one row at a
            time to a copy of the package, and runs seeds there until a check fails or the time is over.
            A row that names a test runs that test instead.
Tables      The rows are in ``subjects/``, one module for each subject.
Use         ``make mutations MINUTES=10 ONLY=second-vote``, or ``python -m tests.simulation.mutations --list``.
Units       Minutes and seconds of CPU time, so that a busy machine finds as much as an idle one.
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
