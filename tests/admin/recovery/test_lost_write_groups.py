"""Tests of the reasons in a file against writing it back."""

from __future__ import annotations

import hashlib

import pytest

from cluster.admin.recovery.lost_write_groups import Group, file_skip_reason, group_writes
from cluster.recovery.lost_writes_file import end_line, parse

HISTORY = b"# history aaaa 101 bbbb 0\n"
WRITES = b'# key 0 "a" 1 unchanged 5a\n"SET" "a" "1"\n'


def sealed(content: bytes) -> bytes:
    return content + end_line(hashlib.sha256(content).hexdigest()) + b"\n"


@pytest.mark.parametrize(
    ("content", "skip_reason"),
    [
        (sealed(HISTORY + WRITES) + b"# A later remark.\n", ""),
        (sealed(HISTORY + WRITES + b"# Not complete: 3 commands did not fit.\n"), "not complete"),
        (sealed(WRITES), "histories diverge"),
        (sealed(HISTORY + WRITES).replace(b'"1"', b'"2"'), "damaged"),
        (sealed(HISTORY + WRITES) + b'"DEL" "a"\n', "damaged"),
        (HISTORY + WRITES, "damaged"),
        (WRITES, "no checksum"),
    ],
)
def test_only_a_whole_file_is_written_back(content: bytes, skip_reason: str) -> None:
    parsed = parse(content)
    assert [key.name for key in parsed.keys] == [b"a"] and parsed.commands
    assert skip_reason in file_skip_reason(parsed) and bool(skip_reason) == bool(file_skip_reason(parsed))


def groups_of(script: str, *, has_slots: bool = False) -> list[Group]:
    """Return the groups of commands whose keys are single letters. ``c`` has changed, and ``d`` was evicted."""
    states = {"a": "unchanged", "b": "unchanged", "c": "changed", "d": "dropped"}
    lines = [f'# key {database} "{name}" 1 {state}' for database in (0, 1) for name, state in states.items()]
    content = parse("\n".join([*lines, *script.split("; ")]).encode())
    names = [
        [word for word in command[1:] if word.decode() in states and command[0] != b"NEW"]
        for _, command in content.commands
    ]
    return group_writes(content, names, has_slots=has_slots)


@pytest.mark.parametrize(
    ("script", "written"),
    [
        ("INCR a; INCR b; RENAME a b", ["INCR a; INCR b; RENAME a b"]),
        ("INCR a; RENAME a c; INCR b", ["INCR b"]),
        ("MULTI; INCR a; INCR c; EXEC; INCR a; INCR b", ["INCR b"]),
        ("INCR a; SUNIONSTORE a d", []),
        ("INCR a; FLUSHDB; INCR b; SELECT 1; DEL a", ["DEL a"]),
        ("SELECT 1; DEL a; SELECT 0; FLUSHALL; INCR b", []),
        ("SELECT 1; DEL a; SELECT 5; SWAPDB 1 2; SELECT 0; INCR b", ["INCR b"]),
        ("MOVE a 1; SELECT 1; INCR a; INCR b", ["INCR b"]),
        ("COPY a b DB 1; INCR b; SELECT 1; DEL b", ["INCR b"]),
        ("SORT a BY weight_* STORE b", []),
        ("INCR a; NEW a; INCR b", ["INCR b"]),  # The master does not know that command.
    ],
)
def test_groups_without_a_doubt(script: str, written: list[str]) -> None:
    groups = [group for group in groups_of(script) if not group.skip_reason]
    assert [b"; ".join(map(b" ".join, group.commands)).decode() for group in groups] == written


def test_a_transaction_in_several_slots_is_left_out() -> None:
    (group,) = groups_of("MULTI; INCR a; INCR b; EXEC", has_slots=True)
    assert "several slots" in group.skip_reason


@pytest.mark.parametrize(
    ("script", "deadline_ms"),
    [
        ("SET a 5; RESTORE a 0 x; HSETEX a FIELDS 1 f 3", None),
        ("SET a 1 PXAT 70; PEXPIREAT a 90", 70),
        ("SET a 1 NX pxat 40", 40),
        ("PEXPIREAT a 90", 90),
        ("RESTORE a 80 x ABSTTL", 80),
        ("HPEXPIREAT a 60 FIELDS 1 f", 60),
        ("HSETEX a PXAT 50 FIELDS 1 f 3", 50),
    ],
)
def test_the_first_deadline(script: str, deadline_ms: int | None) -> None:
    (group,) = groups_of(script)
    assert group.first_deadline_ms() == deadline_ms
