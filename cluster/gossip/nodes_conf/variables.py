"""The variables of nodes.conf: the lines ``vars <name> <value>``, each of which saves a field of ClusterState.

A row of VARIABLES is all that a new variable needs. It is written unless its field is empty, and a change of the field
causes a save. Redis and earlier releases skip unknown names with a warning, so a name never changes its meaning.
"""

from __future__ import annotations

from collections.abc import Callable
from operator import attrgetter
from typing import Any, Final, NamedTuple

from cluster.gossip.state import ClusterState
from cluster.slots.ranges import bits_to_ranges, parse_range, ranges_to_bits


class Notation(NamedTuple):
    """The form of a value as one word."""

    format: Callable[[Any], str]
    parse: Callable[[str], Any]
    """Returns None for a word that the reader must skip. May raise SlotRangeError."""


class Variable(NamedTuple):
    name: str
    path: str
    """The field's dotted path in ClusterState."""
    notation: Notation

    def set(self, state: ClusterState, value: object) -> None:
        group, _, field = self.path.rpartition(".")
        setattr(attrgetter(group)(state) if group else state, field, value)


_TEXT: Final = Notation(str, str)
_FLAG: Final = Notation(lambda _is_set: "1", lambda word: word == "1")
_WORDS: Final = Notation(",".join, lambda word: tuple(word.split(",")))
_SLOTS: Final = Notation(
    lambda bits: ",".join(map(str, bits_to_ranges(bits))),
    lambda word: ranges_to_bits(map(parse_range, word.split(","))),
)

VARIABLES: Final = (
    Variable("grantedMoves", "migrations.grants", _TEXT),
    Variable("foreignMaster", "stale_keys.has_foreign_master", _FLAG),
    Variable("outdatedSlots", "stale_keys.outdated", _SLOTS),
    Variable("movedSlots", "migrations.departed", _SLOTS),
    Variable("foreignData", "has_foreign_data", _FLAG),
    Variable("predecessor", "predecessor_id", _TEXT),
    Variable("leftCluster", "has_left_cluster", _FLAG),
    Variable("keysFile", "has_keys_file", _FLAG),
    Variable("invited", "invited", _WORDS),
    Variable("stoppedReplicas", "restart.stopped_replicas", _WORDS),
    Variable("inStepFiles", "restart.in_sync_files", _WORDS),
    Variable("members", "members_record", _TEXT),
    Variable("durableDir", "durable_directory", _TEXT),
    Variable("durableShard", "durable_record", _TEXT),
)
"""All but Redis's two epochs, which come last and are always written, and the id of the shard."""
RETIRED: Final = ("lender", "laststop", "formermasters")
"""The variables of earlier releases, which are skipped without a warning."""
BY_NAME: Final = {variable.name.lower(): variable for variable in VARIABLES}
values_of: Final[Callable[[ClusterState], tuple[Any, ...]]] = attrgetter(*(variable.path for variable in VARIABLES))
"""Returns the fields of all variables, in the order of the table."""


def format_variables(state: ClusterState) -> str:
    """Return a line for each variable whose field is not empty."""
    pairs = zip(VARIABLES, values_of(state), strict=True)
    return "".join([f"vars {variable.name} {variable.notation.format(value)}\n" for variable, value in pairs if value])
