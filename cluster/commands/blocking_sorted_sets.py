"""The blocking sorted set commands (t_zset.c; serveClientsBlockedOnSortedSetKey in blocked.c).

They are replicated as ZPOPMIN and ZPOPMAX.
"""

from __future__ import annotations

from cluster.commands.sorted_sets import SortedSetPop, parse_multiple_pop
from cluster.store.sessions.blocking import parse_seconds, pop_or_block
from cluster.store.sessions.registry import command
from cluster.store.sessions.session import Session


@command("bzpopmin")
def bzpopmin(client: Session, argv: list[bytes]) -> bytes | None:
    return pop_or_block(client, SortedSetPop(argv[1:-1], greatest=False, count=None), parse_seconds(client, argv[-1]))


@command("bzpopmax")
def bzpopmax(client: Session, argv: list[bytes]) -> bytes | None:
    return pop_or_block(client, SortedSetPop(argv[1:-1], greatest=True, count=None), parse_seconds(client, argv[-1]))


@command("bzmpop")
def bzmpop(client: Session, argv: list[bytes]) -> bytes | None:
    return pop_or_block(client, parse_multiple_pop(argv[2:]), parse_seconds(client, argv[1]))
