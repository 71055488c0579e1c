"""A short notation for replication histories."""

from __future__ import annotations

from cluster.store.replication.history import ReplicationHistory, Span


def history(text: str) -> ReplicationHistory:
    """Parse ``[POSITION |] SPAN…``, with spans as ``letter:offset[:reach]``. The default position is the first span."""
    position, _, spans = text.rpartition(" | ")
    ancestors = tuple(map(_span, spans.split()))
    if position == "-" or not ancestors:
        return ReplicationHistory(None, ancestors)
    return ReplicationHistory(_span(position) if position else ancestors[0], ancestors)


def _span(word: str) -> Span:
    letter, *offsets = word.split(":")
    return Span(letter * 40, int(offsets[0]), int(offsets[-1]))
