"""The choice between a function in C and its reference in Python. It is made once, at import."""

from __future__ import annotations

from types import ModuleType
from typing import TypeVar

from cluster.base.errors import DeepDamage, RdbError
from cluster.base.native import kernel
from cluster.base.native.table import PackedValue

F = TypeVar("F")

kernel.use_classes(RdbError, DeepDamage, PackedValue)


def chosen(name: str, reference: F) -> F:
    """Return the C implementation of this name if the build has it, else the Python reference implementation."""
    return getattr(kernel, name, reference)


def build_name(module: ModuleType) -> str:
    """Return the name of the running build. ``module`` is one that mypyc compiles, which the mixed build does not."""
    if not kernel.IS_COMPILED:
        return "plain"
    return "mixed" if str(module.__file__).endswith(".py") else "compiled"
