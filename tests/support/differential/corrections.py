"""The wrong results of Redis 7.0, which comparisons with that server leave out.

docs/reference/differences.md lists those that users can notice.
The comparisons with Redis 8.0 and Valkey run the same code, and leave out only the effects that ours adds.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable

_MULTI = b"*1\r\n$5\r\nMULTI\r\n"
_ADDED_EFFECT = re.compile(rb"\*\d+\r\n\$6\r\n(?:XGROUP\r\n\$14\r\nCREATECONSUMER|XCLAIM|SETBIT)\r\n")
_BY_RANK = re.compile(rb"\*\d\r\n\$\d+\r\n(?:ZREMRANGEBYRANK|ZRANGESTORE)\r\n")
_BY_LEX = re.compile(rb"\r\n(?:ZREMRANGE)?BYLEX\r\n", re.IGNORECASE)
NEW_REFUSAL = re.compile(r"smaller than current max_deleted_entry_id|must between -9223372036854775807 and")
"""The errors of XSETID, LPOS and LREM for requests that Redis 7.0 accepts."""

_COUNTER = re.compile(
    rb"(\r\n(?:entries-read|lag)\r\n)(?::-?\d+|\$-1|_)|(\r\nENTRIESREAD\r\n)\$\d+\r\n-?\d+|('entries_read': )-?\d+"
)


def without_counters(value: object) -> object:
    """Return a reply, a described stream or a list of commands without ``entries-read`` and ``lag``."""
    if isinstance(value, list):
        return [without_counters(each) for each in value]
    return _COUNTER.sub(rb"\1\2\3", value) if isinstance(value, bytes) else value


def needed_by_redis_7(commands: list[list[bytes]]) -> list[int]:
    """Return the indexes of the commands that remain of a replication stream without the XGROUP SETID after a read.

    A transaction goes too if it has only one other command.
    """
    kept: list[int] = []
    is_in_transaction = False
    for index, words in enumerate(commands):
        last = commands[kept[-1]] if kept else []
        is_in_transaction = words == [b"MULTI"] or (is_in_transaction and words != [b"EXEC"])
        if is_in_transaction and words[:2] == [b"XGROUP", b"SETID"] and last[:3] == [b"XCLAIM", *words[2:4]]:
            continue
        if words == [b"EXEC"] and len(kept) > 1 and commands[kept[-2]] == [b"MULTI"] and last[0] == b"XCLAIM":
            del kept[-2]
        else:
            kept.append(index)
    return kept


def without_added_effects(ours: list[bytes], theirs: list[bytes]) -> tuple[list[bytes], list[bytes]]:
    """Return both streams without the commands that only ours has.

    They are XGROUP CREATECONSUMER for a consumer that got no entry, XCLAIM for an entry that is read again, SETBIT for
    a string that has grown in a failed BITFIELD, and ranks in place of BYLEX for a sorted set with different scores.
    Such a command can put another one into a transaction, so transactions of one command lose their frame then.
    """
    missing = Counter(ours) - Counter(theirs)
    added = {command for command in missing if _ADDED_EFFECT.match(command)}
    if by_rank := set(filter(_BY_RANK.match, missing)):
        added |= by_rank | set(filter(_BY_LEX.search, Counter(theirs) - Counter(ours)))
    if not added:
        return ours, theirs

    def reduced(commands: list[bytes]) -> list[bytes]:
        kept: list[bytes] = []
        for command in commands:
            if command == b"*1\r\n$4\r\nEXEC\r\n" and _MULTI in kept[-2:]:
                del kept[-1 if kept[-1] == _MULTI else -2]
            elif command not in added:
                kept.append(command)
        return kept

    return reduced(ours), reduced(theirs)


def reopens_selector(words: Iterable[bytes]) -> bool:
    """Return whether a selector begins inside of another one. Redis 7.0 drops the first, and reports no error."""
    is_open = False
    for word in words:
        if word.endswith(b")"):
            is_open = False
        elif word.startswith(b"("):
            if is_open:
                return True
            is_open = True
    return False
