"""The choice between a function in C and its reference in Python. It is made once, at import."""

from __future__ import annotations

from typing import TypeVar

from cluster.errors import DeepDamage, RdbError
from cluster.native import kernel
from cluster.native.table import PackedValue

F = TypeVar("F")

kernel.use_classes(RdbError, DeepDamage, PackedValue)


def chosen(name: str, reference: F) -> F:
    """Return the kernel's function of this name if this build has it, else the reference."""
    return getattr(kernel, name, reference)
