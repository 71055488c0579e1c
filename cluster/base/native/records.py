"""The decorator for attrs classes whose fields compiled code reads directly: ``@record(auto_attribs=True)``.

mypyc makes a C struct of an attrs class only if it sees ``attr.attrs`` and ``attr.attrib``, and if attrs does not
replace the class by one with slots. So the type checker sees those names, and both builds run ``attrs.define``.
The Python build uses slots. In both builds, a record has no other attributes than its fields.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import attrs

__all__ = ["field", "record"]

if TYPE_CHECKING:
    from attr import attrib as field
    from attr import attrs as record
else:
    field = attrs.field

    def record(**options):
        return lambda declared: attrs.define(declared, slots="__mypyc_attrs__" not in vars(declared), **options)
