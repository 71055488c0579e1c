"""Sides of a comparison whose states a test prescribes."""

from __future__ import annotations

from collections.abc import Callable

import attrs

from cluster.admin.comparing.states import State
from cluster.store.persistence.dump_payload import dump


def text(value: object, expire_ms: int = -1) -> State:
    return dump(str(value).encode()), expire_ms


@attrs.define
class ScriptedSide:
    """A side whose keys depend on the time."""

    state_at: Callable[[int], State]
    now_ms: Callable[[], int]
    others: dict[bytes, Callable[[int], State]] = attrs.field(factory=dict)
    is_written: bool = True
    surveys = ()

    def read(self, _database, keys, meanwhile=None):
        states = {key: self.others.get(key, self.state_at)(self.now_ms()) for key in keys}
        if meanwhile is not None:
            meanwhile()
        return states

    def has_new_writes(self):
        return self.is_written

    def sizes(self, _database, keys):
        return [1] * len(keys)
