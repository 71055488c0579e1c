"""FT.TAGVALS: the different tags of a field, among the documents that a query would see."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from cluster.errors import CommandError
from cluster.resp.encode import Encoder, bulk
from cluster.search.query import parse_query
from cluster.search.schema import Kind
from cluster.search.words import encoded

if TYPE_CHECKING:
    from cluster.search.index import Index


def tags_in(index: Index, name: bytes, admits: Callable[[bytes], bool] | None) -> list[bytes]:
    """Return the tags of one shard. Raises CommandError."""
    field = index.definition.by_name.get(name)
    if field is None or field.kind is not Kind.TAG:
        raise CommandError(b"No such field" if field is None else b"Not a tag field")
    hits = index.find(parse_query(b"*", index.definition, {}, 1), admits)
    return list(map(encoded, {tag for key in hits.keys() for tag in hits.values(key, name)}))  # noqa: SIM118


def encode_tags(parts: list[list[bytes]], encoder: Encoder) -> bytes:
    """Return the reply for the tags of all shards."""
    return encoder.set(list(map(bulk, sorted({tag for part in parts for tag in part}))))
