"""FT.AGGREGATE: parses the pipeline, finds the properties to load, and splits it between shards and coordinator.

A shard runs APPLY and FILTER up to the first SORTBY, LIMIT or GROUPBY, and its local part of that step. With KNN a
shard only loads, because the coordinator must first choose the nearest documents.

A ``Part`` is one shard's partial result. ``Work`` is a generator that yields where the query may pause.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from cluster.base.errors import CommandError
from cluster.extensions.search.cursors import IDLE_MS_MAX, READ_COUNT, Cursor, encode_rows, open_cursor
from cluster.extensions.search.expressions import compile_expression
from cluster.extensions.search.loading import KEY, Loader, Source, source_of
from cluster.extensions.search.pacing import Work
from cluster.extensions.search.parts import Budget, Entry, Part, merge
from cluster.extensions.search.pieces import listed, paced
from cluster.extensions.search.reducers import parse_reducer
from cluster.extensions.search.requests import PROPERTIES_MAX, Request, parse_limit, parse_names
from cluster.extensions.search.schema import ArgumentReader, Definition
from cluster.extensions.search.steps import Apply, Arrange, Filter, Group, Step
from cluster.extensions.search.values import Row
from cluster.extensions.search.walk import HitIterator

if TYPE_CHECKING:
    from cluster.extensions.search.hits import Hits
    from cluster.store.sessions.session import Session

STEPS_MAX: Final = 64
SORT_PROPERTIES_MAX: Final = 8
_SORTED_ROWS: Final = 10
"""The number of rows that SORTBY keeps without MAX and LIMIT."""
_SCORE: Final = b"__score"


class Aggregate(Request):
    """A request of FT.AGGREGATE."""

    def __init__(self, argv: list[bytes], definition: Definition) -> None:
        self._sources: dict[bytes, Source] = {}
        self._loads_all = self._adds_scores = False
        self._cursor: dict[bytes, int] | None = None
        self._parsed: list[Step | tuple[bytes, bytes | None]] = []
        """An expression waits here as text and name, because PARAMS may follow it."""
        super().__init__(argv, definition)
        self._steps = [self._compiled(*step) if isinstance(step, tuple) else step for step in self._parsed]
        self._find_sources()
        if len(self._sources) > PROPERTIES_MAX:
            raise CommandError(b"The request loads more than %d properties" % PROPERTIES_MAX)
        for step in reversed(self._steps):
            if isinstance(step, Arrange) and step.end is None:
                step.end = _SORTED_ROWS
            if isinstance(step, Arrange | Group):
                break
        local = itertools.takewhile(lambda step: isinstance(step, Apply | Filter), self._steps)
        self._local_count = len(list(local)) if self._nearest is None else 0
        is_divided = self._nearest is None and self._local_count < len(self._steps)
        self._divided = self._steps[self._local_count] if is_divided else None
        """The step that shards and the coordinator share."""

    def _parse_option(self, option: bytes, args: ArgumentReader) -> bool:
        if option == b"LOAD":
            self._parse_load(args)
        elif option == b"ADDSCORES":
            self._adds_scores = True
        elif option == b"APPLY":
            text = args.take(option)
            self._parsed.append((text, args.take(b"AS") if args.accept(b"AS") else text))
        elif option == b"FILTER":
            self._parsed.append((args.take(option), None))
        elif option == b"GROUPBY":
            self._parsed.append(_parse_group(args))
        elif option in (b"SORTBY", b"LIMIT"):
            self._parse_arrange(option, args)
        elif option == b"WITHCURSOR":
            self._cursor = {}
            while args.peek() in (b"COUNT", b"MAXIDLE"):
                name = args.take().upper()
                self._cursor[name] = args.integer(name)
        else:
            return False
        if len(self._parsed) > STEPS_MAX:
            raise CommandError(b"The request has more than %d steps" % STEPS_MAX)
        return True

    def fields_read(self) -> set[bytes]:
        paths = {source.path for source in self._sources.values()}
        return super().fields_read() | {field.name for field in self.definition.fields if field.path in paths}

    def _parse_load(self, args: ArgumentReader) -> None:
        if any(isinstance(step, Group) for step in self._parsed):
            raise CommandError(b"LOAD cannot be applied after projectors or reducers")
        if args.accept(b"*"):
            self._loads_all = True
            return
        for word, name in parse_names(args, b"LOAD"):
            source = source_of(self.definition, word.removeprefix(b"@"), name)
            self._sources[source.name] = source

    def _parse_arrange(self, option: bytes, args: ArgumentReader) -> None:
        """Parse SORTBY or LIMIT. Side by side, in either order, they are one step."""
        step = self._parsed[-1] if self._parsed else None
        if not isinstance(step, Arrange) or (step.has_limit if option == b"LIMIT" else step.order):
            step = Arrange()
            self._parsed.append(step)
        if option == b"LIMIT":
            (step.start, step.end), step.has_limit = parse_limit(args), True
            return
        for word in args.counted(option):
            if word.startswith(b"@"):
                step.order.append((word[1:], False))
            elif step.order and word.upper() in (b"ASC", b"DESC"):
                step.order[-1] = step.order[-1][0], word.upper() == b"DESC"
            else:
                raise CommandError(b"MISSING ASC or DESC after sort field (%b)" % word[:128])
        if not 0 < len(step.order) <= SORT_PROPERTIES_MAX:
            raise CommandError(b"SORTBY takes 1 to %d properties" % SORT_PROPERTIES_MAX)
        if args.accept(b"MAX") and (most := args.integer(b"MAX")) and not step.has_limit:
            step.end = most

    def _compiled(self, text: bytes, name: bytes | None) -> Step:
        expression = compile_expression(text, self._params)
        return Filter(expression) if name is None else Apply(expression, name)

    def _find_sources(self) -> None:
        """Check the properties that the steps read, and load those of the schema that LOAD does not name."""
        known = {*self._sources, *self._query.distance_names, *([_SCORE] if self._adds_scores else [])}
        is_grouped = False
        for step in self._steps:
            for name in _reads(step):
                if name not in known:
                    if is_grouped:
                        raise CommandError(b"Property `%b` not loaded nor in pipeline" % name[:128])
                    self._add_source(name, step)
                    known.add(name)
            if isinstance(step, Apply):
                known.add(step.name)
            elif isinstance(step, Group):
                known, is_grouped = {*step.names, *(reducer.name for reducer in step.reducers)}, True

    def _add_source(self, name: bytes, step: Step) -> None:
        field, is_json = self.definition.by_name.get(name), self.definition.is_json
        if field is None and name != KEY and not (self._loads_all and (name == b"$" or not is_json)):
            raise CommandError(b"Property `%b` not loaded nor in schema" % name[:128])
        if field and is_json and self._loads_all and not field.is_sortable and isinstance(step, Apply | Filter):
            raise CommandError(b"Property `%b` not loaded nor in pipeline" % name[:128])  # LOAD * gives only `$`.
        shows_matches = is_json and self.dialect >= 3 and not any(isinstance(each, Group) for each in self._steps)
        self._sources[name] = source_of(self.definition, name, as_sorted=not (self._loads_all or shows_matches))

    def _partial_result(self, iterator: HitIterator, loader: Loader, is_only_shard: bool) -> Work[Part]:
        local, divided, budget = self._steps[: self._local_count], self._divided, loader.budget
        filters = any(isinstance(step, Filter) for step in local)
        end = divided.end if isinstance(divided, Arrange) and not divided.order and not filters else None
        hits = iterator.hits
        keys: list[bytes] = []
        rows: list[Row] = budget.new_list()
        nearest: list[Entry] = []

        def take(key: bytes) -> None:
            keys.append(key)
            rows.append(self._load(key, hits, loader))
            if self._nearest is not None:
                nearest.append(Entry(rows[-1], key, distance=self._distance(hits, key)))

        if end is None:
            if self._adds_scores:
                yield from paced(hits.scoring(), budget)
            yield from iterator.visit(hits.keys(), take)
        else:
            yield from iterator.visit_page(lambda count: listed(hits.keys(count), budget), 0, end, take)
        if self._nearest is not None:
            return Part(len(iterator), nearest)
        for step in local:
            assert not isinstance(step, Group)
            rows = yield from step.run(rows, budget)
        total = len(rows) if filters else len(iterator)
        if isinstance(divided, Group):
            rows = yield from divided.collect(rows, budget)
        elif isinstance(divided, Arrange):
            rows = yield from divided.leading(rows, budget)
        # Any fixed key of the shard orders the parts.
        return Part(total, (yield from listed((Entry(row, keys[0]) for row in rows), budget)))

    def _load(self, key: bytes, hits: Hits, loader: Loader) -> Row:
        loaded = loader.load(key, self._sources.values())
        if self._loads_all:
            loaded = loader.everything(key) | loaded
        row: Row = {_SCORE: hits.score(key)} if self._adds_scores else {}
        row |= self._distances(hits, key)
        return row | loaded | row if row else loaded  # Scores and distances come first, and win.

    def finish(self, parts: list[Part], client: Session, budget: Budget, *, is_only_shard: bool = False) -> Work[bytes]:
        total, entries = merge(parts, self._nearest)
        rows: list[Row] = [entry.row for entry in entries]
        for step in self._steps[self._local_count :]:
            if isinstance(step, Group):
                states = rows if step is self._divided else (yield from step.collect(rows, budget))
                rows = yield from step.combine(
                    states, budget, client.server.rng, has_shards=step is self._divided and not is_only_shard
                )
            else:
                rows = yield from step.run(rows, budget)
            if isinstance(step, Group | Filter):
                total = len(rows)
        if self._cursor is None:
            return (yield from encode_rows(total, rows, client.encoder, budget))
        count, idle_ms = self._cursor.get(b"COUNT") or READ_COUNT, self._cursor.get(b"MAXIDLE") or IDLE_MS_MAX
        cursor = Cursor(self.definition.name, client.user, total, count, min(idle_ms, IDLE_MS_MAX))
        return (yield from open_cursor(client, cursor, rows, budget))


def _parse_group(args: ArgumentReader) -> Group:
    names = args.counted(b"GROUPBY")
    for name in names:
        if not name.startswith(b"@"):
            raise CommandError(b"Bad arguments for GROUPBY: Unknown property `%b`. Did you mean `@%b`?" % (name, name))
    group = Group([name[1:] for name in names], [])
    while args.accept(b"REDUCE"):
        group.reducers.append(parse_reducer(args))
    properties = [*group.names, *(reducer.name for reducer in group.reducers)]
    if len(properties) > PROPERTIES_MAX:
        raise CommandError(b"GROUPBY has more than %d properties" % PROPERTIES_MAX)
    for name in properties:
        if properties.count(name) > 1:
            raise CommandError(b"Property `%b` specified more than once" % name[:128])
    return group


def _reads(step: Step) -> Iterable[bytes]:
    if isinstance(step, Group):
        return [*step.names, *(name for reducer in step.reducers for name in reducer.reads)]
    return [name for name, _ in step.order] if isinstance(step, Arrange) else step.expression.names
