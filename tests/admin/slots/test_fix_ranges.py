"""The masters that ``fix`` chooses for slots without an owner or keys."""

from __future__ import annotations

import pytest

from cluster.admin.slots.fix_ranges import assign_ranges


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (".........", "aaabbbccc"),
        ("aaa...bbb", "aaacccbbb"),
        ("aaaacc....bb", "aaaaccccbbbb"),
        ("a.a..a.abc", "aaaaaaaabc"),
        ("x.xab", "xcxab"),
    ],
)
def test_free_slots_form_few_ranges(before: str, after: str) -> None:
    owners = {slot: name for slot, name in enumerate(before) if name != "."}

    owners |= assign_ranges(set(range(len(before))) - owners.keys(), owners, "abc")

    assert "".join(owners[slot] for slot in sorted(owners)) == after
