"""The serialisation of shard messages and shard configurations."""

from __future__ import annotations

import re
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.extensions.durability.records import (
    LogIntegrity,
    MessageKind,
    ShardConfig,
    ShardMessage,
    Slots,
    decode_shard_message,
    encode_shard_message,
    format_shard_config,
)
from cluster.slots.ranges import SlotRange

RANGES = (SlotRange(0, 0), SlotRange(7, 16383))
SLOTS = Slots(RANGES, (("d" * 40, RANGES[:1]), ("e" * 40, RANGES[1:])))
SHARD_CONFIG = ShardConfig("a" * 40, (3, 9), "yes", ("b" * 40, "c" * 40), SLOTS, (("f" * 40, (2, 7)),), ("1" * 40,))
NOTE = ShardMessage(MessageKind.VOTE, 4, SHARD_CONFIG, (3, 11), LogIntegrity.INTACT, True)
PAYLOAD = encode_shard_message(NOTE)


def test_a_message_is_read_as_it_was_written() -> None:
    assert decode_shard_message(PAYLOAD) == NOTE


def test_parents_and_removed_ids_have_the_form_of_migrations_without_slots() -> None:
    *_, migrating, importing = fields = format_shard_config(SHARD_CONFIG).split("/")
    assert len(fields) == 8 and migrating.endswith(f"+{'1' * 40}=")
    assert re.fullmatch(r"f{40}=\+[0-9a-f]{40}=", importing)


@pytest.mark.ci
@given(st.integers(0, len(PAYLOAD)), st.integers(0, 50), st.text("0179 /,+=-;aä", max_size=4))
def test_a_damaged_message_is_refused_or_valid(at: int, length: int, text: str) -> None:
    with suppress(ValueError):
        note = decode_shard_message(PAYLOAD[:at] + text.encode() + PAYLOAD[at + length :])
        assert decode_shard_message(encode_shard_message(note)) == note


def test_the_flag_of_a_message_has_one_meaning_for_each_of_four_kinds() -> None:
    names = {
        MessageKind.PRE_VOTE: "is_manual",
        MessageKind.REQUEST_VOTE: "has_consent",
        MessageKind.LEADER: "is_restarted",
        MessageKind.STATUS: "has_data",
    }
    for kind in MessageKind:
        for flag in (False, True):
            payload = encode_shard_message(NOTE._replace(kind=kind, flag=flag))
            meanings = [name for name in names.values() if getattr(decode_shard_message(payload), name)]
            assert payload.split()[5] == b"%d" % flag
            assert meanings == ([names[kind]] if flag and kind in names else [])
