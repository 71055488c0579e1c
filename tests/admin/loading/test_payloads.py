"""The payloads that each kind of target gets for the values of Redis 8.10."""

from __future__ import annotations

import pytest

from cluster.admin.loading.payloads import CannotHold, Entry, Format, sealed, shape_of
from cluster.store.persistence.dump_payload import restore, version_of
from tests.store.persistence.test_hash_templates import FIELDS, SELF_CONTAINED

NEWEST = {"redis_version": "8.10.0"}
OLDER = {
    "Redis 7.0": {"redis_version": "7.0.15"},
    "Redis 8.8": {"redis_version": "8.8.0"},
    "Valkey 9": {"redis_version": "7.2.4", "valkey_version": "9.1.0"},
}


def format_of(*infos: dict[str, str]) -> Format:
    return Format.of(infos, 1 << 29, 1 << 30)


@pytest.mark.parametrize("layout", SELF_CONTAINED)
def test_a_compact_hash_reaches_every_target(layout: str) -> None:
    entry = Entry(0, b"user", SELF_CONTAINED[layout], 15, None, 300)
    assert format_of(NEWEST).payload(entry) == sealed(entry.body, 15)
    assert shape_of(entry).elements == len(FIELDS)
    for name, info in OLDER.items():
        for target in (format_of(info), format_of(NEWEST, info)):
            target.check(entry)
            payload = target.payload(entry)
            assert (version_of(payload), restore(payload).fields) == (10, FIELDS), name


@pytest.mark.parametrize("code", [24, 25, 27])
def test_a_new_type_of_valkey_is_not_sent_as_the_type_of_redis_with_its_code(code: int) -> None:
    for info in (NEWEST, {"redis_version": "7.0.15", "hashslot_version": "0.5.0"}):
        with pytest.raises(CannotHold, match=f"the type {code} of RDB version 82"):
            format_of(info).check(Entry(0, b"new", b"%cvalue" % code, 82, None, 6))


def test_a_stream_passes_unchanged_to_redis_8_8() -> None:
    entry, target = Entry(0, b"events", b"\x1bnever decoded", 15, None, 14), format_of(OLDER["Redis 8.8"])
    assert (target.payload(entry), list(target.changes(entry))) == (sealed(entry.body, 14), [])
