"""The requests that can explain a failure: lost writes, writes that ran twice, and reads that missed a write."""

from __future__ import annotations

import functools
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Final, Literal, NamedTuple, TypeAlias

from cluster.simulation.recording.events import Key, Request
from cluster.simulation.recording.texts import shortened, word_text
from cluster.simulation.recording.versions import Version, Versions

_Kind: TypeAlias = Literal["lost", "doubled", "stale", "unanswered", "race"]
LOST_IN_RESTART: Final = "has started again without it"
_QUOTED_LENGTH_MAX: Final = 90
_WORD: Final = re.compile(r"[\w:{}-]+")


class Anomaly(NamedTuple):
    """A request that may explain a failure."""

    kind: _Kind
    at_ms: int
    """The time at which the client has sent it, since the start of the run."""
    client: str
    sentence: str
    key: str
    request: Request
    related: Request | None = None
    """The repetition of a doubled write, or the write that a stale or racing read has missed."""

    def __str__(self) -> str:
        return f"at {self.at_ms / 1000:.3f} s: {self.sentence}"


def find_anomalies(versions: Versions, requests: Iterable[Request]) -> list[Anomaly]:
    """Return all anomalies in chronological order. A request with several keys counts once for each kind."""
    found = [*_stale_reads(versions), *_doubled_writes(versions, requests)]
    for key in versions.of:
        found += _lost_writes(versions, key)
    return sorted({(each.kind, each.request): each for each in found}.values(), key=lambda each: each.at_ms)


def _anomaly(kind: _Kind, request: Request, key: Key, sentence: str) -> Anomaly:
    return Anomaly(kind, request.outer.at_ms, request.outer.lane, sentence, word_text(key[1]), request.outer)


def _quoted(request: Request) -> str:
    return f"“{shortened(request.text, _QUOTED_LENGTH_MAX)}”"


def _lost_writes(versions: Versions, key: Key) -> Iterator[Anomaly]:
    """Yield the acknowledged writes that are not ancestors of the key's version on its last master."""
    line = list(versions.last_of(key).line())[::-1]
    positions = {version: position for position, version in enumerate(line)}
    for write in versions.writes_to(key):
        if write.is_acknowledged and (version := write.made[key]) not in positions:
            fork = next((positions[each] for each in version.line() if each in positions), -1)
            successors = (each for each in line[fork + 1 :] if each.index > version.index or each.rank > version.rank)
            if (successor := next(successors, None)) is None:
                continue
            reason = _reason_of_loss(version, successor)
            reply = shortened(write.reply, _QUOTED_LENGTH_MAX)
            text = f"{version.node} acknowledged {_quoted(write)} of {write.outer.lane} with {reply}, but {reason}."
            yield _anomaly("lost", write, key, f"A write was lost: {text}")


def _reason_of_loss(lost: Version, successor: Version) -> str:
    if successor.node is not lost.node:
        if successor.at_ms < lost.at_ms:
            return f"{successor.node} had already replaced it as the master"
        return f"its successor {successor.node} does not have it"
    if successor.history[0] != lost.history[0]:
        return f"{successor.node} {LOST_IN_RESTART}"
    return f"{successor.node} has since copied the key from another master"


def _doubled_writes(versions: Versions, requests: Iterable[Request]) -> Iterator[Anomaly]:
    """Yield the writes with a lasting effect and no reply that ran again when their client repeated them."""
    alike: dict[tuple[str, int], list[Request]] = defaultdict(list)
    for request in requests:
        has_run = request.made or (request.replied_ms is not None and not request.is_refused)
        if request.written and has_run and not request.is_front and request.outer.connection.is_of_application:
            alike[request.outer.lane, request.digest].append(request)
    lasting = functools.cache(lambda key: set(versions.last_of(key).line()))
    for series in alike.values():
        repetitions: set[Request] = set()
        for at, first in enumerate(series):
            if first.outer.answered_ms is not None:
                continue
            later = (each for each in series[at + 1 :] if each not in repetitions)
            if (again := next((each for each in later if _repeats(each.outer, first.outer)), None)) is None:
                continue
            repetitions.add(again)
            key = next((key for key, version in first.made.items() if version in lasting(key)), None)
            if key is not None and all(version in lasting(each) for each, version in again.made.items()):
                yield _anomaly("doubled", first, key, _sentence_of_doubled(first, again))._replace(related=again.outer)


def _repeats(later: Request, first: Request) -> bool:
    """Return whether the client has sent a request after the end of the first one's connection."""
    has_ended = later.at_ms > first.at_ms and later.at_ms >= first.connection.last_open_ms
    return has_ended and later.connection is not first.connection


def _sentence_of_doubled(first: Request, again: Request) -> str:
    has_restarted = again.outer.connection.incarnation != first.outer.connection.incarnation
    when = "after its restart" if has_restarted else f"{again.outer.at_ms - first.outer.at_ms} ms later"
    nodes = f"{first.node} ran both" if again.node is first.node else f"{first.node} and {again.node} ran one each"
    return (
        f"A write ran twice: {first.outer.lane} got no reply to {_quoted(first)}, and sent the same command {when}. "
        f"{nodes}.{'' if again.made else ' The second changed nothing.'}"
    )


def unanswered_writes(versions: Versions, requests: Iterable[Request]) -> Iterator[Anomaly]:
    """Yield the writes with a lasting effect and no reply. Most do no harm, so ``find_anomalies`` leaves them out."""
    for write in requests:
        if write.outer.answered_ms is None and write.outer.connection.is_of_application:
            key = next((key for key, version in write.made.items() if version in versions.last_of(key).line()), None)
            if key is not None:
                text = f"{write.node} ran {_quoted(write)}, but {write.outer.lane} got no reply."
                yield _anomaly("unanswered", write, key, f"A write ran unnoticed: {text}")


def races(requests: Iterable[Request]) -> Iterator[Anomaly]:
    """Yield each read after which its client wrote the key, although another client had changed it in between.

    Scripts and transactions after WATCH can check the key again, so they do not count. Like unanswered writes, many
    races do no harm.
    """
    reads: dict[Key, dict[str, tuple[Request, Request | None]]] = defaultdict(dict)
    watching = set()
    served = (each for each in requests if each.replied_ms is not None and not each.is_refused and not each.is_front)
    for request in sorted(served, key=lambda each: (each.replied_ms, not each.made)):
        client = request.outer.lane
        if request.text.startswith("WATCH "):
            watching.add(request.connection)
        is_checked = request.connection in watching or request.text.startswith(("EVAL", "FCALL"))
        for key in request.written:
            read, change = reads[key].pop(client, (request, None))
            if change is not None and not is_checked:
                text = f"{client} read {_quoted(read)}, {change.outer.lane} then wrote {_quoted(change)}, "
                text += f"and {client} continued with {_quoted(request)}."
                yield _anomaly("race", read, key, f"Two instances raced: {text}")._replace(related=change.outer)
            if key in request.made:
                reads[key] = {name: (each, first or request) for name, (each, first) in reads[key].items()}
        for key in request.read:
            if key not in request.written:
                reads[key][client] = request, None


def _stale_reads(versions: Versions) -> Iterator[Anomaly]:
    for read, key, write in versions.stale_reads:
        assert write.outer.answered_ms is not None
        age = f"{write.node} had acknowledged {read.outer.at_ms - write.outer.answered_ms} ms earlier"
        reply = shortened(read.reply, _QUOTED_LENGTH_MAX)
        text = f"{read.node} answered {_quoted(read)} of {read.outer.lane} with {reply}."
        text += f" It lacked {_quoted(write)}, which {age}."
        yield _anomaly("stale", read, key, f"A read was stale: {text}")._replace(related=write.outer)


def names_key(failure: str, key: str) -> bool:
    """Return whether the text of a failure has this key as a word of its own."""
    return re.search(rf"(?<![\w:{{}}-]){re.escape(key)}(?![\w{{}}-]|:\w)", failure) is not None


def most_relevant(anomalies: Iterable[Anomaly], failure: str) -> Anomaly | None:
    """Return the anomaly that best matches a failure: by its key, then by its values, its kind and its effect."""
    words = set(_WORD.findall(failure))

    def weight(anomaly: Anomaly) -> tuple[object, ...]:
        request, related = anomaly.request, anomaly.related
        values = set(_WORD.findall(f"{request.text.partition(' ')[2]} {request.reply}")) - {anomaly.key, "0", "1"}
        has_effect = anomaly.kind != "doubled" or related is None or related.reply != request.reply
        longest = max(map(len, values & words), default=0)
        return names_key(failure, anomaly.key), longest, anomaly.kind != "stale", has_effect, -anomaly.at_ms

    return max(anomalies, key=weight, default=None)
