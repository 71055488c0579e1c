"""The ledger of atomic slot migrations, and the text of its entries."""

from __future__ import annotations

import pytest

from cluster.slots.ledger import ENDED_MAX, Entry, Ledger, Peer, Phase, format_entry, parse_entry

ENTRY = Entry("a" * 40, True, Phase.GRANTED, 0b1110_0001, Peer("b" * 40, "c" * 40), 1_700_000_000, "d" * 40)


@pytest.mark.parametrize(
    "entry", [ENTRY, ENTRY._replace(is_export=False, peer=Peer(), attempt="", message="a cause\r\nwith ä, 100%")]
)
def test_an_entry_is_one_line_of_ascii_that_a_later_release_may_extend(entry: Entry) -> None:
    text = format_entry(entry)
    assert text.isascii() and text.isprintable()
    assert parse_entry(text) == parse_entry(f"{text} news") == entry


@pytest.mark.parametrize(
    ("old", "new"),
    [("a" * 40, "a"), ("granted", "later"), ("5-7", "5-16384"), ("5-7", ""), ("b" * 40, "b"), ("1700", "x"), (" ", "")],
)
def test_a_damaged_entry_raises_value_error(old: str, new: str) -> None:
    with pytest.raises(ValueError):
        parse_entry(format_entry(ENTRY).replace(old, new))


def test_a_snapshot_has_the_open_migrations_and_the_successful_ones() -> None:
    ledger = Ledger()
    for phase in Phase:
        ledger.put(ENTRY._replace(name=phase.value, phase=phase))
    assert {entry.phase for entry in ledger.to_save()} == set(Phase) - {Phase.FAILED, Phase.CANCELLED}


def test_the_oldest_ended_move_is_dropped() -> None:
    ledger = Ledger()
    for number in range(ENDED_MAX + 1):
        ledger.put(ENTRY._replace(name=str(number), phase=Phase.SUCCESS))
    assert ledger.find("0") is None
    assert ledger.find("1") is not None


def test_slots_that_have_moved_on_do_not_count_as_imported() -> None:
    ledger = Ledger()
    ledger.put(ENTRY._replace(name="in", is_export=False, phase=Phase.SUCCESS, slots=0b111))
    ledger.put(ENTRY._replace(name="out", phase=Phase.SUCCESS, slots=0b001))
    ledger.put(ENTRY._replace(name="failed", phase=Phase.FAILED, slots=0b010))
    assert ledger.imported() == 0b110
