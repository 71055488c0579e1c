"""``typing.NamedTuple`` at half the start-up cost, because it does not compile each field's annotation.

Compiled modules and generic classes use typing's own.
"""

from __future__ import annotations

from collections import namedtuple
from typing import TYPE_CHECKING, Any

__all__ = ["NamedTuple"]


class _Builder(type):
    def __new__(cls, name: str, bases: tuple[type, ...], body: dict[str, Any]) -> Any:
        if not bases:
            return super().__new__(cls, name, bases, body)
        fields = body["__annotations__"]
        defaults = [body[field] for field in fields if field in body]
        result: Any = namedtuple(name, fields, defaults=defaults)  # type: ignore[misc]  # mypy wants a literal.
        for member, value in body.items():
            if member not in fields:
                setattr(result, member, value)
        return result


if TYPE_CHECKING:
    from typing import NamedTuple
else:
    NamedTuple = _Builder("NamedTuple", (), {})
