"""Writes a recording as one self-contained HTML file.

To prevent script injection, the embedded JSON contains no ``<``, and is rendered only into text nodes and onto a
canvas. Beyond EVENTS_MAX events, heartbeats are dropped first, starting with those furthest from the initial view.
"""

from __future__ import annotations

import base64
import bisect
import functools
import hashlib
import html
import json
import re
from collections import Counter, defaultdict
from collections.abc import Iterator
from importlib import resources
from itertools import pairwise
from pathlib import Path
from typing import Final, NamedTuple

from cluster.simulation.application.call_sites import CallSite
from cluster.simulation.machines.node import Node
from cluster.simulation.machines.sentinel import Sentinel
from cluster.simulation.recording.anomalies import Anomaly, most_relevant, names_key
from cluster.simulation.recording.events import Event, Request, TraceKind
from cluster.simulation.recording.recorder import Recording
from cluster.simulation.recording.texts import printable, shortened, word_text

EVENTS_MAX: Final = 60_000
SUSPECTS_MAX: Final = 100
NEAR_MS: Final = 2000
"""The events within this time of the opening, and of the end of a failed run, are the last that a page drops."""
_FAILURE_LENGTH_MAX: Final = 4000
_ORDER_OF_DROPPING: Final = {
    TraceKind.HEARTBEAT: 3,
    TraceKind.STREAM: 2,
    TraceKind.STEP: 0,
    TraceKind.CHANGE: 0,
    TraceKind.FAILURE: 0,
    TraceKind.ENDING: 0,
}
_SCRIPTS: Final = ("data.js", "idle.js", "place.js", "panel.js", "drawing.js", "controls.js")
_LINES: Final = (TraceKind.STEP, TraceKind.FAILURE, TraceKind.LOG, TraceKind.ENDING)
_REQUESTS_AROUND: Final = 8
"""The page of a simulated test opens with this many requests on each side of the selected event."""


class Opening(NamedTuple):
    """The initial view of the trace viewer: an event, and the time span around it."""

    event: Event | None
    before_ms: int = 600
    after_ms: int = 2400
    sentence: str = ""


def write_page(
    recording: Recording, path: Path, *, title: str, failure: str = "", opening: Opening | None = None
) -> None:
    """Write the page of a run. With ``failure``, it opens at the request that most probably explains that text."""
    suspects = recording.suspects()
    if opening is None:
        opening = _opening_of_failure(recording, suspects, failure) if failure else Opening(None)
    opening = _around_application(recording, suspects, opening)
    hide = recording.passwords.hide
    data = _data(recording, suspects, opening, has_failed=bool(failure))
    data["failure"] = "\n".join(map(printable, shortened(hide(failure), _FAILURE_LENGTH_MAX).split("\n")))
    style, script = _source("page.css"), "\n".join(map(_source, _SCRIPTS))
    parts = {
        "title": html.escape(printable(hide(title))),
        "policy": f"default-src 'none'; style-src {_hash(style)}; script-src {_hash(script)}; img-src data:; "
        "base-uri 'none'; form-action 'none'",
        "style": style,
        "script": script,
        "data": json.dumps(data, separators=(",", ":")).replace("<", "\\u003c"),
    }
    page = re.sub(r"\{\{(\w+)\}\}", lambda found: parts[found[1]], _source("page.html"))
    path.write_text(page, encoding="utf-8", newline="\n")


def _source(name: str) -> str:
    return (resources.files(__package__) / "browser" / name).read_text(encoding="utf-8")


def _hash(text: str) -> str:
    return f"'sha256-{base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()}'"


# -- the opening ----------------------------------------------------------------------------------------


def _opening_of_failure(recording: Recording, suspects: list[Anomaly], failure: str) -> Opening:
    verdict = next((event for event in recording.events if event.kind is TraceKind.FAILURE), None)
    if verdict is None:
        if (suspect := most_relevant(suspects, failure)) is not None:
            return _opening_at(recording, suspect)
        last = recording.requests[-1:] or recording.events[-1:] or [None]
        return Opening(last[0], 2400, 600, "This is the end of the run. No anomaly was found.")
    # The checker names its item, so anomalies of other keys are unrelated to the failure.
    named = [suspect for suspect in suspects if suspect.kind != "stale" and names_key(verdict.text, suspect.key)]
    if named:
        return _opening_at(recording, named[-1])
    for key in recording.versions.of:
        if names_key(verdict.text, word_text(key[1])) and (writes := recording.versions.writes_to(key)):
            return Opening(writes[-1].outer, sentence=f"This is the last write to {word_text(key[1])}.")
    return Opening(verdict, 2400, 600)


def _opening_at(recording: Recording, suspect: Anomaly) -> Opening:
    """Return an opening that also shows the related request, or else the next master that begins."""
    beginnings_ms = (
        at_ms
        for bands in recording.lanes.bands.values()
        for (_, before), (at_ms, state) in pairwise(bands)
        if before.role in ("replica", "loading") and state.role == "master" and at_ms > suspect.at_ms
    )
    other_ms = min(beginnings_ms, default=suspect.at_ms) if suspect.related is None else suspect.related.at_ms
    distance_ms = other_ms - suspect.at_ms
    return Opening(suspect.request, max(600, 200 - distance_ms), max(2400, distance_ms + 600), suspect.sentence)


def _around_application(recording: Recording, suspects: list[Anomaly], opening: Opening) -> Opening:
    """Fit the initial view to the application's requests, if the run has any."""
    requests = [
        each for each in recording.requests if each.lane in recording.functions and each.kind is TraceKind.REQUEST
    ]
    if not requests:
        return opening
    event, times_ms = opening.event or requests[0], [each.at_ms for each in requests]
    shown_ms = [event.at_ms, *(each.related.at_ms for each in suspects if each.request is event and each.related)]
    first = max(bisect.bisect_left(times_ms, min(shown_ms)) - _REQUESTS_AROUND, 0)
    last = bisect.bisect_right(times_ms, max(shown_ms)) + _REQUESTS_AROUND
    shown_ms += times_ms[first:last]
    return Opening(event, event.at_ms - min(shown_ms) + 5, max(shown_ms) - event.at_ms + 15, opening.sentence)


# -- the data -------------------------------------------------------------------------------------------


def _data(recording: Recording, suspects: list[Anomaly], opening: Opening, *, has_failed: bool) -> dict[str, object]:
    centres_ms = [opening.event.at_ms if opening.event else 0, *[recording.now_ms] * has_failed]
    listed = sorted(suspects, key=lambda each: (each.request is not opening.event, each.kind == "stale"))[:SUSPECTS_MAX]
    needed = {opening.event, *(each.request for each in listed), *(each.related for each in listed)}
    events, note = _within_limit(sorted(recording.events, key=lambda event: event.at_ms), centres_ms, needed)
    numbers: dict[Event | None, int] = {event: number for number, event in enumerate(events)}
    lanes = dict(_lanes(recording, events))
    places = {name: place for place, name in enumerate(lanes)}
    texts: dict[str, int] = defaultdict(lambda: len(texts))  # Most strings occur many times, so rows have numbers.
    times_ms = {event.at_ms for event in events} | {event.arrived_ms for event in events}

    @functools.cache
    def source(sites: tuple[CallSite, ...]) -> str:
        return "\n".join(printable(recording.passwords.hide(str(site))) for site in sites)

    def row(event: Event) -> list[object]:
        text = recording.passwords.hide(event.text) if event.kind in _LINES else event.text
        cells: list[object] = [event.at_ms, texts[event.kind], places.get(event.lane, -1), texts[text]]
        if event.target:
            cells += [places[event.target], event.arrived_ms, texts[event.detail]]
        if isinstance(event, Request):
            cells += [event.replied_ms, event.answered_ms, texts[event.reply], int(event.is_refused)]
            cells += [texts[source(event.call_sites)]] if event.call_sites else []
        return cells

    def lane(name: str, kind: str) -> dict[str, object]:
        bands = [(at_ms, *state, str(state)) for at_ms, state in recording.lanes.bands.get(name, ())]
        offsets = [pair for pair in recording.lanes.offsets.get(name, ()) if not note or pair[0] in times_ms]
        return {"name": name, "function": recording.function_of(name), "kind": kind, "bands": bands, "offsets": offsets}

    return {
        "end": recording.now_ms,
        "lanes": [lane(name, kind) for name, kind in lanes.items()],
        "events": [row(event) for event in events],
        "texts": list(texts),
        "faults": [
            (span.from_ms, span.to_ms, span.text, [places[name] for name in span.lanes if name in places])
            for span in recording.faults.spans
        ],
        "suspects": [
            (each.kind, numbers[each.request], numbers.get(each.related), each.sentence)
            for each in sorted(listed, key=lambda each: each.at_ms)
        ],
        "suspectCounts": Counter(each.kind for each in suspects),
        "opening": (numbers.get(opening.event), *opening[1:]),
        "leftOut": note,
    }


def _lanes(recording: Recording, events: list[Event]) -> Iterator[tuple[str, str]]:
    """Yield the name and the kind of each lane: Sentinels, servers with each shard together, and clients."""
    hosts, bands = recording.world.network.hosts.values(), recording.lanes.bands
    used = dict.fromkeys(name for event in events if event.target for name in (event.lane, event.target))
    nodes = [host for host in hosts if isinstance(host, Node) and (host.name in bands or host.name in used)]
    places = {node.name: place for place, node in enumerate(nodes)}

    def shard_of(node: Node) -> int:
        first = next((state for _, state in bands.get(node.name, ()) if state.of or state.slots), None)
        return places.get(first.of if first else "", places[node.name])

    yield from ((node.name, "sentinel") for node in nodes if isinstance(node, Sentinel))
    yield from ((node.name, "server") for node in sorted(nodes, key=shard_of) if not isinstance(node, Sentinel))
    machines = [host.name for host in hosts if host.name in used or len(bands.get(host.name, ())) > 1]
    yield from ((name, "client") for name in dict.fromkeys([*machines, *sorted(used)]) if name not in places)


def _within_limit(events: list[Event], centres_ms: list[int], needed: set[Event | None]) -> tuple[list[Event], str]:
    """Return the events that a page has room for, and a note about the others."""
    if len(events) <= EVENTS_MAX:
        return events, ""

    def distance_ms(event: Event) -> int:
        return min(abs(event.at_ms - centre_ms) for centre_ms in centres_ms)

    def dispensability(event: Event) -> tuple[bool, int, int]:
        is_near = distance_ms(event) <= NEAR_MS
        return event not in needed, 0 if is_near else _ORDER_OF_DROPPING.get(event.kind, 1), distance_ms(event)

    dropped = set(sorted(events, key=dispensability)[EVENTS_MAX:])
    counts = ", ".join(f"{kind}: {count:,}" for kind, count in sorted(Counter(e.kind for e in dropped).items()))
    places = " and ".join(f"{centre_ms / 1000:.3f} s" for centre_ms in centres_ms)
    whole = f"Nothing is missing within {(min(map(distance_ms, dropped)) - 1) / 1000:.3f} s of {places}."
    note = f"A page holds at most {EVENTS_MAX:,} events. This one omits {len(dropped):,} ({counts}). {whole}"
    return [event for event in events if event not in dropped], note
