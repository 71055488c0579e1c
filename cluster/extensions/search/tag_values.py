"""FT.TAGVALS: the different tags of a field, among the documents that a query would see.

A ``Part`` is one shard's partial result. ``Work`` is a generator that yields where the query may pause.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.base.errors import CommandError
from cluster.base.resp.encode import bulk
from cluster.base.settings import encode_text
from cluster.extensions.search.pacing import Work
from cluster.extensions.search.parts import Budget, Entry, Part
from cluster.extensions.search.pieces import in_batches, listed, ordered
from cluster.extensions.search.requests import Request
from cluster.extensions.search.schema import ArgumentReader, Definition, FieldType

if TYPE_CHECKING:
    from cluster.extensions.search.loading import Loader
    from cluster.extensions.search.walk import HitIterator
    from cluster.store.sessions.session import Session


class TagValues(Request):
    """A request of FT.TAGVALS. In its parts, the key of an entry is a tag."""

    def __init__(self, argv: list[bytes], definition: Definition) -> None:
        field = definition.by_name.get(argv[2])
        if field is None or field.kind is not FieldType.TAG:
            raise CommandError(b"No such field" if field is None else b"Not a tag field")
        self._name = field.name
        super().__init__([*argv[:2], b"*"], definition)

    def _parse_option(self, option: bytes, args: ArgumentReader) -> bool:
        return False

    def fields_read(self) -> set[bytes]:
        return {self._name}

    def _partial_result(self, iterator: HitIterator, loader: Loader, is_only_shard: bool) -> Work[Part]:
        field_id = loader.index.field_ids[self._name]
        tags: set[str] = set()
        values = (document.value(field_id) for document in iterator.hits.documents())
        yield from in_batches(values, lambda batch: tags.update(*batch), loader.budget)
        return Part(len(tags), (yield from listed((Entry({}, encode_text(tag)) for tag in tags), loader.budget)))

    def finish(self, parts: list[Part], client: Session, budget: Budget, *, is_only_shard: bool = False) -> Work[bytes]:
        tags: set[bytes] = set()
        yield from in_batches((entry.key for part in parts for entry in part.entries), tags.update, budget)
        in_order = yield from ordered(list(tags), bytes, False, budget)
        return client.encoder.set((yield from listed(map(bulk, in_order), budget)))
