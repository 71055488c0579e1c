"""FT.SEARCH: orders the hits of a query, and loads the documents of one page."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from cluster.errors import CommandError
from cluster.resp.encode import Encoder, bulk
from cluster.search.loading import Loader, Source, source_of
from cluster.search.parts import ROW_BYTES, Entry, Part, merge
from cluster.search.requests import Request, encode_results, encode_row, parse_limit, parse_names
from cluster.search.schema import Definition, Field, Kind, Words
from cluster.search.values import Row, Value, number_text, sort_by
from cluster.search.words import marked

if TYPE_CHECKING:
    from cluster.search.hits import Hits
    from cluster.sessions.session import Session

_FLAGS: Final = (b"NOCONTENT", b"WITHSCORES", b"WITHPAYLOADS", b"WITHSORTKEYS")
_FILTERS: Final = {b"FILTER": (Kind.NUMERIC, 2), b"GEOFILTER": (Kind.GEO, 4)}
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

    def _parse_option(self, option: bytes, words: Words) -> bool:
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

    def _parse_highlight(self, words: Words) -> None:
        definition = self.definition
        if definition.is_json or definition.hints & {b"NOHL", b"NOOFFSETS"}:
            raise CommandError(b"HIGHLIGHT is not supported for an index on JSON, or with NOHL or NOOFFSETS")
        names = words.counted(b"FIELDS") if words.accept(b"FIELDS") else []
        if unknown := [name for name in names if name not in definition.by_name]:
            raise CommandError(b"Property `%b` is not in schema" % unknown[0][:128])
        chosen = set(names or definition.by_name)
        self._highlighted = [field for field in definition.fields if field.kind is Kind.TEXT and field.name in chosen]
        if words.accept(b"TAGS"):
            self._tags = words.take(b"TAGS"), words.take(b"TAGS")

    def _parse_filter(self, option: bytes, words: Words) -> bytes:
        """Return FILTER or GEOFILTER as a query."""
        kind, count = _FILTERS[option]
        name, *values = [words.take(option) for _ in range(count + 1)]
        if name not in self.definition.by_name or self.definition.by_name[name].kind is not kind:
            raise CommandError(b"%b needs a %b field, but got `%b`" % (option, kind.value, name[:128]))
        if not all(value.translate(None, b"(+-.").isalnum() for value in values):
            raise CommandError(b"Bad arguments for %b: Could not convert argument to expected type" % option)
        escaped = b"".join(b"%c" % byte if chr(byte).isalnum() or byte > 127 else b"\\%c" % byte for byte in name)
        return b"@%b:[%b]" % (escaped, b" ".join(values))

    def _part_of(self, hits: Hits, loader: Loader, is_alone: bool) -> Part:
        # KNN chooses among the hits of all shards before the page is cut.
        is_cut = is_alone or self._nearest is None
        end = self._end if is_cut else len(hits)
        if self._sort is None:
            entries = [Entry({}, key) for key in hits.best(end)] if end else []
        else:
            keys = hits.keys() if end else ()
            entries = [Entry({}, key, sort_value=self._sort_value(key, hits, loader)) for key in keys]
            entries = sort_by(entries, lambda entry: entry.sort_value, self._descends)[:end]
        for position, entry in enumerate(entries):
            if self._sort is None or b"WITHSCORES" in self._flags:
                entry.score = hits.score(entry.key)
            entry.distance = self._distance(hits, entry.key)
            if b"NOCONTENT" not in self._flags and (position >= self._start or not is_alone):
                entry.row = self._content(entry, hits.distances(entry.key), loader)
                self._highlight(entry, hits, loader)
            loader.budget.spend(ROW_BYTES)
        return Part(len(hits), entries)

    def _sort_value(self, key: bytes, hits: Hits, loader: Loader) -> Value:
        assert self._sort is not None
        name = self._sort.name
        if name in self._query.distance_names:
            return hits.distances(key).get(name)
        if self._sort.is_number and (numbers := hits.values(key, name)):
            return float(numbers[0])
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
        row = dict(distances)
        if self._sort and self._sort.name not in distances:
            row |= loader.load(entry.key, [self._sort], as_text=True)
        return row | loader.everything(entry.key)

    def finish(self, parts: list[Part], client: Session) -> bytes:
        total, entries = merge(parts, self._nearest)
        if self._sort:
            entries = sort_by(entries, lambda entry: entry.sort_value, self._descends)
        else:
            entries.sort(key=lambda entry: -entry.score)
        encoder = client.encoder
        return encode_results(
            total, [self._encode(each, encoder) for each in entries[self._start : self._end]], encoder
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
