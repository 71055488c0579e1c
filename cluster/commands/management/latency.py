"""LATENCY: latency spikes and histograms (latency.c, sparkline.c).

The histogram of a command has one bucket per power of two of nanoseconds. LATENCY HISTOGRAM has the same resolution in
Redis. The percentiles of INFO latencystats are interpolated within a bucket. They may be wrong by up to a factor of
two; in Redis they are exact to one percent.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import accumulate
from typing import TYPE_CHECKING, Any

from cluster.base import clock
from cluster.base.errors import CommandError
from cluster.base.resp.encode import EMPTY_ARRAY, Encoder, array, bulk, integer
from cluster.store.sessions.registry import Command, command
from cluster.store.sessions.session import Session

if TYPE_CHECKING:
    from cluster.node.server import Server

_FIRST_BUCKET = 10  # LATENCY HISTOGRAM counts calls of up to 1024 ns together.
_LAST_BUCKET = 30  # It also counts all calls above a second together.

_GRAPH_COLUMNS = 80
_GRAPH_ROWS = 4
_GRAPH_CHARACTERS = "_o#"


# Histograms -----------------------------------------------------------------------------------------------------


def _bucket_end_us(bucket: int) -> int:
    """Return the upper end of a bucket as Redis prints it, whose histogram is exact to two digits."""
    return ((1 << bucket) + (1 << (bucket - 7)) - 1) // 1000


def _histogram(proto: Encoder, row: Command) -> bytes:
    buckets = row.latencies
    counts = [
        sum(buckets[: _FIRST_BUCKET + 1]),
        *buckets[_FIRST_BUCKET + 1 : _LAST_BUCKET],
        sum(buckets[_LAST_BUCKET:]),
    ]
    pairs = []
    for bucket, count, total in zip(range(_FIRST_BUCKET, _LAST_BUCKET + 1), counts, accumulate(counts), strict=True):
        if count:
            pairs += [integer(_bucket_end_us(bucket)), integer(total)]
    return proto.fields({b"calls": integer(sum(counts)), b"histogram_usec": proto.map(pairs)})


def _named(server: Server, names: Iterable[bytes]) -> Iterable[Command]:
    """Return the rows for names of commands; a container includes its subcommands."""
    for name in names:
        container, bar, subname = name.lower().partition(b"|")
        row = server.commands.find(container)
        if row is None:
            continue
        subrows = row.subcommands or {}
        if not bar:
            yield row
            yield from subrows.values()
        elif subname in subrows:
            yield subrows[subname]


@command("latency|histogram")
def latency_histogram(client: Session, argv: list[bytes]) -> bytes:
    rows = _named(client.server, argv[2:]) if len(argv) > 2 else client.server.commands.all_rows()
    parts = []
    for row in rows:
        if any(row.latencies):
            parts += [bulk(row.name), _histogram(client.encoder, row)]
    return client.encoder.map(parts)


# Latency spikes -------------------------------------------------------------------------------------------------


@command("latency|latest")
def latency_latest(client: Session, argv: list[bytes]) -> bytes:
    rows = [
        [bulk(event), *map(integer, (*spikes.samples[-1], spikes.worst_ms, spikes.total_ms, spikes.count))]
        for event, spikes in client.server.latency.events.items()
    ]
    return array([array(row[: client.server.settings.compat_mode.latency_latest_columns]) for row in rows])


@command("latency|history")
def latency_history(client: Session, argv: list[bytes]) -> bytes:
    spikes = client.server.latency.events.get(argv[2])
    if spikes is None:
        return EMPTY_ARRAY
    return array([array([integer(second), integer(ms)]) for second, ms in spikes.samples])


@command("latency|reset")
def latency_reset(client: Session, argv: list[bytes]) -> bytes:
    latency = client.server.latency
    return integer(sum(map(latency.reset, argv[2:])) if len(argv) > 2 else latency.reset())


@command("latency|graph")
def latency_graph(client: Session, argv: list[bytes]) -> bytes:
    spikes = client.server.latency.events.get(argv[2])
    if spikes is None:
        raise CommandError(b"ERR No samples available for event '%b'" % argv[2].partition(b"\0")[0])
    now_s = clock.system_unix_ms() // 1000
    values = [ms for _second, ms in spikes.samples]
    labels = [_age(now_s - second) for second, _ms in spikes.samples]
    event = argv[2].decode("latin-1")
    title = f"{event} - high {max(values)} ms, low {min(values)} ms (all time high {spikes.worst_ms} ms)\n"
    graph = "\n".join(
        _draw(values, labels, start, start + _GRAPH_COLUMNS) for start in range(0, len(values), _GRAPH_COLUMNS)
    )
    return client.encoder.verbatim(f"{title}{'-' * _GRAPH_COLUMNS}\n{graph}".encode("latin-1"))


def _age(seconds: int) -> str:
    for unit, size in (("d", 86400), ("h", 3600), ("m", 60)):
        if seconds >= size:
            return f"{seconds // size}{unit}"
    return f"{seconds}s"


def _draw(values: list[int], labels: list[str], start: int, end: int) -> str:
    """Draw one bar per sample, with three steps per line, and its age written vertically below."""
    low = min(values)
    span = max(values) - low or 1
    levels = len(_GRAPH_CHARACTERS) * _GRAPH_ROWS
    steps = [min((value - low) * levels // span, levels - 1) for value in values[start:end]]
    lines = []
    for row in reversed(range(_GRAPH_ROWS)):
        above = [step - row * len(_GRAPH_CHARACTERS) for step in steps]
        lines.append(
            "".join(
                " " if level < 0 else _GRAPH_CHARACTERS[level] if level < len(_GRAPH_CHARACTERS) else "|"
                for level in above
            )
        )
    shown = labels[start:end]
    lines.append(" " * len(shown))
    for index in range(max(map(len, shown))):
        lines.append("".join(label[index] if index < len(label) else " " for label in shown))
    return "".join(f"{line}\n" for line in lines)


# LATENCY DOCTOR -------------------------------------------------------------------------------------------------

_DISABLED = (
    "I'm sorry, Dave, I can't do that. Latency monitoring is disabled in this Redis instance. You may use \"CONFIG SET "
    "latency-monitor-threshold <milliseconds>.\" in order to enable it. If we weren't in a deep space mission I'd "
    "suggest to take a look at https://redis.io/topics/latency-monitor.\n"
)
_NO_SPIKES = (
    "Dave, no latency spike was observed during the lifetime of this Redis instance, not in the slightest bit. I "
    "honestly think you ought to sit down calmly, take a stress pill, and think things over.\n"
)
_SPIKES = (
    "Dave, I have observed latency spikes in this Redis instance. You don't mind talking about it, do you Dave?\n\n"
)
_ADVICE = {
    "better-vm": ("- fork() is slow here. Use a machine or hypervisor on which it is faster, or take fewer snapshots."),
    "slowlog-enable": (
        "- Commands are slow, and the slow log is off. Use 'CONFIG SET slowlog-log-slower-than {threshold_us}' to log "
        "them."
    ),
    "slowlog-tune": (
        "- The slow log contains only commands that are slower than these spikes. Use 'CONFIG SET "
        "slowlog-log-slower-than {threshold_us}' to log these commands too."
    ),
    "slowlog-look": "- SLOWLOG GET shows which commands were slow.",
    "scheduler": (
        "- Fast commands were slow, because the process had to wait for a CPU. Reduce the machine's load, or give "
        "the server a dedicated CPU. Compare with 'redis-cli --intrinsic-latency 100'."
    ),
    "hz": "- With 'CONFIG SET hz 100' expired keys are removed in smaller steps.",
    "large-objects": (
        "- Deleting or expiring a very large value blocks all other clients. Split it into several smaller ones."
    ),
}


@command("latency|doctor")
def latency_doctor(client: Session, argv: list[bytes]) -> bytes:
    server = client.server
    events = server.latency.events
    threshold_ms = server.settings.latency_monitor_threshold
    if not events:
        return client.encoder.verbatim((_NO_SPIKES if threshold_ms else _DISABLED).encode())
    text = _SPIKES
    chosen: set[str] = set()
    for number, (event, spikes) in enumerate(events.items(), start=1):
        text += f"{number}. {_describe(server, event.decode('latin-1'), spikes, chosen)}\n"
    if chosen:
        text += "\nI have a few advices for you:\n\n" + "".join(
            advice.format(threshold_us=threshold_ms * 1000) + "\n" for name, advice in _ADVICE.items() if name in chosen
        )
    else:
        text += (
            "\nWhile there are latency events logged, I'm not able to suggest any easy fix. Please use the Redis "
            "community to get some help, providing this report in your help request.\n"
        )
    return client.encoder.verbatim(text.encode())


def _describe(server: Server, event: str, spikes: Any, advice: set[str]) -> str:
    """Return the figures of an event, and add the names of the advice that may help to ``advice``."""
    values = [ms for _second, ms in spikes.samples]
    count = len(values)
    average = sum(values) // count
    deviation = sum(abs(value - average) for value in values) // count
    period = max(clock.system_unix_ms() // 1000 - spikes.samples[0][0], 1)
    line = (
        f"{event}: {count} latency spikes (average {average}ms, mean deviation {deviation}ms, period "
        f"{period / count:.2f} sec). Worst all time event {spikes.worst_ms}ms."
    )
    settings = server.settings
    if event == "fork":
        rate = server.memory_overview().used * 1_000_000 / max(server.saving.saver.last_fork_us, 1) / (1 << 30)
        quality = next(
            (word for word, limit in (("terrible", 10), ("poor", 25), ("good", 100)) if rate < limit), "excellent"
        )
        if rate < 25:
            advice.add("better-vm")
        line += f" Fork rate is {rate:.2f} GB/sec ({quality})."
    elif event == "command":
        if settings.slowlog_log_slower_than < 0:
            advice.add("slowlog-enable")
        elif settings.slowlog_log_slower_than // 1000 > settings.latency_monitor_threshold:
            advice.add("slowlog-tune")
        advice |= {"slowlog-look", "large-objects"}
    elif event == "fast-command":
        advice.add("scheduler")
    elif event == "expire-cycle":
        advice.add("large-objects")
        if settings.hz < 100:
            advice.add("hz")
    return line
