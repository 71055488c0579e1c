"""The arguments of CLUSTER MIGRATESLOTS and CLUSTER SYNCSLOTS."""

from __future__ import annotations

import pytest

from cluster.base.errors import CommandError
from cluster.slots.migration_context import Size
from cluster.slots.migration_requests import Greeting, parse_greeting, parse_migrate_slots

ID, NAME = "a" * 40, "b" * 40
GREETING = f"SOURCE {ID} NAME {NAME} SLOTSRANGE 0 1"


def test_migrateslots_parses_several_targets_with_several_slot_ranges() -> None:
    words = f"slotsrange 0 1 3 3 NODE {ID} SLOTSRANGE\0 4 4 node {NAME}".encode().split()
    assert parse_migrate_slots(words) == [(0b1011, ID), (0b10000, NAME)]


@pytest.mark.parametrize(
    ("words", "error"),
    [
        (f"NODE {ID}", "syntax error"),
        ("SLOTSRANGE 0 1", "syntax error"),
        ("SLOTSRANGE 0 1 NODE", "syntax error"),
        ("SLOTSRANGE 0 1 NODE abc", "Invalid node name: abc"),
        (f"SLOTSRANGE NODE {ID}", "No slot ranges specified"),
        ("SLOTSRANGE 0", "No end slot for final slot range"),
        (f"SLOTSRANGE 0 16384 NODE {ID}", "Invalid or out of range slot"),
        (f"SLOTSRANGE -1 1 NODE {ID}", "Invalid or out of range slot"),
        (f"SLOTSRANGE 2 1 NODE {ID}", "Start slot number 2 is greater than end slot number 1."),
        (f"SLOTSRANGE 0 5 5 6 NODE {ID}", "Slot range 5-6 overlaps with previous range 0-5."),
    ],
)
def test_migrateslots_with_invalid_arguments_is_refused_with_a_specific_error(words: str, error: str) -> None:
    with pytest.raises(CommandError) as refusal:
        parse_migrate_slots(words.encode().split())
    assert refusal.value.message.decode() == f"ERR {error}"


@pytest.mark.parametrize(("rest", "size"), [("", None), ("KEYS 5 BYTES 600 DATABASES 1", Size(5, 600, 1))])
def test_syncslots_establish_parses_optional_key_byte_and_database_counts(rest: str, size: Size | None) -> None:
    assert parse_greeting(f"{GREETING} {rest}".encode().split()) == Greeting(ID, NAME, 0b11, size)


@pytest.mark.parametrize(
    "words",
    [
        "",
        f"SOURCE {ID} NAME {NAME}",
        f"SOURCE {ID} NAME short SLOTSRANGE 0 1",
        *(f"{GREETING} {rest}" for rest in ("KEYS", "KEYS many", "KEYS -1", f"NAME {NAME}", "SLOTSRANGE 2 2", "X 1")),
    ],
)
def test_syncslots_establish_with_invalid_arguments_is_a_syntax_error(words: str) -> None:
    with pytest.raises(CommandError, match="syntax error"):
        parse_greeting(words.encode().split())
