"""FT.SEARCH: orders the hits of a query, and loads the documents of one page.

A ``Part`` is one shard's partial result. ``Work`` is a generator that yields where the query may pause.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import islice
from operator import attrgetter, itemgetter
from typing import TYPE_CHECKING, Final

from cluster.base.errors import CommandError
from cluster.base.resp.encode import Encoder, bulk
from cluster.extensions.search.loading import Loader, Source, source_of
from cluster.extensions.search.pacing import Work
from cluster.extensions.search.parts import Budget, Entry, Part, merge
from cluster.extensions.search.pieces import in_batches, listed, ordered, paced
from cluster.extensions.search.requests import Request, encode_results, encode_row, parse_limit, parse_names
from cluster.extensions.search.schema import ArgumentReader, Definition, Field, FieldType
from cluster.extensions.search.values import Row, Value, number_text
from cluster.extensions.search.walk import HitIterator
from cluster.extensions.search.words import marked

if TYPE_CHECKING:
    from cluster.extensions.search.hits import Hits
    from cluster.store.sessions.session import Session

_FLAGS: Final = (b"NOCONTENT", b"WITHSCORES", b"WITHPAYLOADS", b"WITHSORTKEYS")
_FILTERS: Final = {b"FILTER": (FieldType.NUMERIC, 2), b"GEOFILTER": (FieldType.GEO, 4)}
"""The type of field that each of the old filters takes, and its number of values."""


class Search(Request):
    """A request of FT.SEARCH."""

    _returned: list[Source] | None = None
    _sort: Source | None = None
    _descends = False
    _highlighted: Sequence[Field] = ()
    _tags = (b"<b>", b"</b>")

    def __init__(self, argv: list[bytes], definition: Definition) -> None:
        self._flags: set[bytes] = set()
        self._start, self._end = 0, 10
        super().__init__(argv, definition)
        if self._returned is not None and not self._returned:
            self._flags.add(b"NOCONTENT")
        if self._sort and self._sort.name not in (*definition.by_name, *self._query.distance_names):
            raise CommandError(b"Property `%b` not loaded nor in schema" % self._sort.name[:128])

    def _parse_option(self, option: bytes, words: ArgumentReader) -> bool:
        if option in _FLAGS:
            self._flags.add(option)
        elif option == b"LIMIT":
            self._start, self._end = parse_limit(words)
        elif option == b"RETURN":
            self._returned = [source_of(self.definition, *names) for names in parse_names(words, option)]
        elif option == b"SORTBY":
            if self._sort:
                raise CommandError(b"Multiple SORTBY steps are not allowed")
            self._sort = source_of(self.definition, words.take(option).removeprefix(b"@"), as_sorted=True)
            self._descends = not words.accept(b"ASC") and words.accept(b"DESC")
        elif option == b"HIGHLIGHT":
            self._parse_highlight(words)
        elif option in _FILTERS:
            self._options.setdefault("filters", []).append(self._parse_filter(option, words))
        else:
            return False
        return True

    def fields_read(self) -> set[bytes]:
        sorted_by = {self._sort.name} if self._sort else set()
        return super().fields_read() | sorted_by | {field.name for field in self._highlighted}

    def _parse_highlight(self, words: ArgumentReader) -> None:
        definition = self.definition
        if definition.is_json or definition.hints & {b"NOHL", b"NOOFFSETS"}:
            raise CommandError(b"HIGHLIGHT is not supported for an index on JSON, or with NOHL or NOOFFSETS")
        names = words.counted(b"FIELDS") if words.accept(b"FIELDS") else []
        if unknown := [name for name in names if name not in definition.by_name]:
            raise CommandError(b"Property `%b` is not in schema" % unknown[0][:128])
        chosen = set(names or definition.by_name)
        self._highlighted = [
            field for field in definition.fields if field.kind is FieldType.TEXT and field.name in chosen
        ]
        if words.accept(b"TAGS"):
            self._tags = words.take(b"TAGS"), words.take(b"TAGS")

    def _parse_filter(self, option: bytes, words: ArgumentReader) -> bytes:
        """Return FILTER or GEOFILTER as a query."""
        kind, count = _FILTERS[option]
        name, *values = [words.take(option) for _ in range(count + 1)]
        if name not in self.definition.by_name or self.definition.by_name[name].kind is not kind:
            raise CommandError(b"%b needs a %b field, but got `%b`" % (option, kind.value, name[:128]))
        if not all(value.translate(None, b"(+-.").isalnum() for value in values):
            raise CommandError(b"Bad arguments for %b: Could not convert argument to expected type" % option)
        escaped = b"".join(b"%c" % byte if chr(byte).isalnum() or byte > 127 else b"\\%c" % byte for byte in name)
        return b"@%b:[%b]" % (escaped, b" ".join(values))

    def _partial_result(self, iterator: HitIterator, loader: Loader, is_only_shard: bool) -> Work[Part]:
        # KNN chooses among the hits of all shards before the page is cut.
        end = self._end if is_only_shard or self._nearest is None else len(iterator)
        start = self._start if is_only_shard else 0
        hits, budget = iterator.hits, loader.budget
        entries: list[Entry] = budget.new_list()

        def take(key: bytes) -> None:
            entry = Entry({}, key, distance=self._distance(hits, key))
            if self._sort is None or b"WITHSCORES" in self._flags:
                entry.score = hits.score(key)
            if self._sort is not None:
                entry.sort_value = self._sort_value(key, hits, loader)
            if b"NOCONTENT" not in self._flags:
                entry.row = self._content(entry, self._distances(hits, key), loader)
                if self._highlighted:
                    self._highlight(entry, hits, loader)
            entries.append(entry)

        def best(count: int) -> Work[list[bytes]]:
            return paced(hits.ranking(count), budget)

        if start < end:
            first = best if self._sort is None else (yield from self._sorted(iterator, loader))
            yield from iterator.visit_page(first, start, end, take)
        return Part(len(iterator), entries)

    def _sorted(self, iterator: HitIterator, loader: Loader) -> Work[Callable[[int], Work[list[bytes]]]]:
        """Return the function that gives the first keys in the order of SORTBY."""
        pairs: list[tuple[Value, bytes]] = loader.budget.new_list()
        yield from iterator.visit(
            iterator.keys(), lambda key: pairs.append((self._sort_value(key, iterator.hits, loader), key))
        )
        rest = map(itemgetter(1), (yield from ordered(pairs, itemgetter(0), self._descends, loader.budget)))
        keys: list[bytes] = []

        def first(count: int) -> Work[list[bytes]]:
            yield from in_batches(islice(rest, count - len(keys)), keys.extend, loader.budget)
            return keys

        return first

    def _sort_value(self, key: bytes, hits: Hits, loader: Loader) -> Value:
        assert self._sort is not None
        name = self._sort.name
        if name in self._query.distance_names:
            return hits.distances(key).get(name)
        if self._sort.is_number and (numbers := loader.index.documents[key].value(loader.index.field_ids[name])):
            return float(numbers[0])
        if self._sort.field_id is not None:
            return loader.stored(key, self._sort.field_id)
        return loader.load(key, [self._sort]).get(name)

    def _highlight(self, entry: Entry, hits: Hits, loader: Loader) -> None:
        def mark(word: bytes) -> bytes:
            loader.budget.spend(sum(map(len, self._tags)))
            return word.join(self._tags)

        for field in self._highlighted:
            words = hits.matching_words(entry.key, field.name)
            for name in {each.name for each in self._returned or () if each.path == field.path} or {field.path}:
                if isinstance(text := entry.row.get(name), bytes):
                    entry.row[name] = marked(text, words, mark)

    def _content(self, entry: Entry, distances: dict[bytes, float], loader: Loader) -> Row:
        if self._returned is not None:
            row: Row = {source.name: distances[source.path] for source in self._returned if source.path in distances}
            stored = [source for source in self._returned if source.path not in distances]
            return row | loader.load(entry.key, stored, as_text=True)
        if not distances and self._sort is None:
            return loader.everything(entry.key)
        row = dict(distances)
        if self._sort and self._sort.name not in distances:
            row |= loader.load(entry.key, [self._sort], as_text=True)
        return row | loader.everything(entry.key)

    def finish(self, parts: list[Part], client: Session, budget: Budget, *, is_only_shard: bool = False) -> Work[bytes]:
        total, entries = merge(parts, self._nearest)
        page = slice(self._end - self._start) if is_only_shard else slice(self._start, self._end)
        if not is_only_shard or budget.has_paused or self._nearest is not None:
            value_of = attrgetter("sort_value" if self._sort else "score")
            in_order = yield from ordered(entries, value_of, self._descends or not self._sort, budget)
            entries = yield from listed(islice(in_order, page.stop), budget)
        encoder = client.encoder
        return (
            yield from encode_results(total, entries[page], lambda each: self._encode(each, encoder), encoder, budget)
        )

    def _encode(self, entry: Entry, encoder: Encoder) -> dict[bytes, bytes]:
        result = {b"id": bulk(entry.key)}
        if b"WITHSCORES" in self._flags:
            result[b"score"] = encoder.double(entry.score)
        if b"WITHPAYLOADS" in self._flags:
            result[b"payload"] = encoder.null  # FT.CREATE refuses PAYLOAD_FIELD, so no document has one.
        if b"WITHSORTKEYS" in self._flags:
            value = entry.sort_value
            text = (
                b"#" + number_text(value, 17) if isinstance(value, float) else None if value is None else b"$" + value
            )
            result[b"sortkey"] = encoder.bulk_or_null(text)
        if b"NOCONTENT" not in self._flags:
            result[b"extra_attributes"] = encode_row(entry.row, encoder)
        return result
