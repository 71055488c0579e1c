"""The modules and the added types that a node has."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from cluster.admin.connection import Link, call_text
from cluster.admin.nodes.versions import is_hashslot, is_redis_from

if TYPE_CHECKING:
    from cluster.store.persistence.added_types import AddedType

_MODULE_NAME: Final = re.compile(r"^module:name=([^,]+)", re.MULTILINE)


def module_names(link: Link, info: Mapping[str, str]) -> set[str]:
    """Return the names of a node's modules. ``info`` is its INFO, which keeps only the last of them."""
    return set(_MODULE_NAME.findall(call_text(link, "INFO", "modules"))) if "module" in info else set()


def has_type(link: Link, info: Mapping[str, str], kind: AddedType) -> bool:
    if kind.in_redis_from is not None:
        return is_hashslot(info) or is_redis_from(info, kind.in_redis_from)
    return not module_names(link, info).isdisjoint(kind.modules)
