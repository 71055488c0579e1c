"""The parts of the live view as coloured text: headline, slot map, Sentinels, table of nodes, curves, timeline.

No line is longer than the width asked for. A line is a list of (text, style); styles are Rich's.
"""

from __future__ import annotations

import itertools
import textwrap
import time
from collections.abc import Callable, Iterable, Sequence
from typing import TypeAlias

from cluster.admin import cluster_table as table
from cluster.admin.amounts import short_bytes, short_count
from cluster.admin.cluster_table import Member, Piece, Row, Tone
from cluster.admin.slots.migration_jobs import Job, progress_text
from cluster.admin.watch.live_model import ClusterSnapshot, Event, NodeState, Severity, Shard
from cluster.base.plurals import counted
from cluster.slots.hashing import SLOT_COUNT

Line: TypeAlias = list[tuple[str, str]]

# Neighbouring colours differ clearly. With more than twelve masters colours repeat, and the labels tell them apart.
COLOURS = (
    "#5fa8e6", "#e6a23c", "#6fc276", "#d9709a", "#a58be8", "#49c0b6",
    "#cfc652", "#e5805a", "#93a7bd", "#bf7bd0", "#8fb850", "#6f8df0",
)  # fmt: skip
GOOD, BAD, FAINT, HEADING = "#6fc276", "bold #ff6b6b", "#8a8f98", "bold #8a8f98"
WARNING = "#e6c34a"
RED_BAR, YELLOW_BAR = "bold #ffffff on #c62828", f"bold #101418 on {WARNING}"
_SEVERITY_STYLE = {Severity.GOOD: GOOD, Severity.NOTE: "", Severity.BAD: BAD}
_STYLES = {
    Tone.PLAIN: "",
    Tone.FAINT: FAINT,
    Tone.HEADING: HEADING,
    Tone.GOOD: GOOD,
    Tone.WARNING: WARNING,
    Tone.BAD: BAD,
}
_LAG_SHOWN_BYTES = 64 * 1024  # A smaller lag is normal, because the nodes do not answer at the same moment.
_NODE_WIDTH_MAX = 34
_STATE_WIDTH = 14  # Columns of the table are left out until the state has this much room.
_NARROW_COLUMNS, _GAUGE_COLUMNS = 70, 105
_NEARLY_FULL_PERCENT = 90
_EIGHTHS = " ▁▂▃▄▅▆▇█"


def colour_of(node: NodeState) -> str:
    return COLOURS[node.colour % len(COLOURS)]


# The headline


def verdict(picture: ClusterSnapshot) -> tuple[str, str]:
    """Return the worst that is true of the servers, with its style: red for an outage, yellow for a risk."""
    if picture.groups == ():
        return "no master is monitored", YELLOW_BAR
    if not any(node.is_answering for node in picture.nodes.values()):
        return "no node answers", RED_BAR
    if picture.groups:
        if names := [group.name for group in picture.groups if not picture.nodes[group.master_id].is_working]:
            return f"no reachable master for {', '.join(names)}", RED_BAR
        if not any(picture.sentinels().values()):
            return "no Sentinel answers", RED_BAR
        if not all(group.can_fail_over for group in picture.groups):
            return "too few Sentinels for a failover", YELLOW_BAR
    elif unowned := picture.owners.count(None):
        return f"{counted(unowned, 'slot')} without owner", RED_BAR
    elif unserved := sum(node.slot_count for node in picture.nodes.values() if not node.is_answering):
        return f"{counted(unserved, 'slot')} without a reachable master", RED_BAR
    elif failed := sum(node.slot_count for node in picture.nodes.values() if node.is_failed):
        return f"{counted(failed, 'slot')} on a failed master", RED_BAR
    if not picture.is_serving:
        return "not serving", RED_BAR
    if alone := picture.masters_without_replica():
        return f"serving, {counted(len(alone), 'master')} without replica", YELLOW_BAR
    return "serving", GOOD


def headline(picture: ClusterSnapshot, width: int) -> Line:
    """Return the state and the totals. If there is no room, the last totals are left out."""
    state, style = verdict(picture)
    totals = picture.totals()
    answering = sum(node.is_answering for node in picture.nodes.values())
    nodes = counted(len(picture.nodes), "node")
    parts = [nodes if answering == len(picture.nodes) else f"{answering} of {nodes}"]
    if not any(node.is_locked for node in picture.masters()):
        limit = f" of {short_bytes(totals.memory_limit_bytes)}" if totals.memory_limit_bytes else ""
        parts += [
            f"{short_count(totals.requests_per_s)} requests/s",
            counted(totals.client_count, "client"),
            short_bytes(totals.memory_bytes) + limit,
            f"{short_count(totals.key_count)} keys",
        ]
    state, rest = f" ● {state}", ""
    for part in (*parts, counted(len(picture.masters()), "master")):
        if len(state + rest + part) + 3 > width:
            break
        rest += f" · {part}"
    return _cut([(state, style), (rest.ljust(width), "" if style == GOOD else style)], width)


# The Sentinels


def sentinel_list(picture: ClusterSnapshot, width: int) -> list[Line]:
    """Return each master's name and address, followed by its Sentinels."""
    lines: list[Line] = []
    for group in picture.groups or ():
        master = picture.nodes[group.master_id]
        lines.append([(f"■ {group.name}", colour_of(master)), (f" at {master.address}, quorum {group.quorum}", "")])
        room = 0
        for address, is_answering in group.sentinels.items():
            part = (f"  ● {address}", GOOD) if is_answering else (f"  ▲ {address} no answer", BAD)
            if len(part[0]) > room:
                lines.append([])
                room = width
            lines[-1].append(part)
            room -= len(part[0])
    return [_cut(line, width) for line in lines]


# The curves


def curve(values: Sequence[int], width: int, rows: int, label: Callable[[int], str], style: str) -> list[Line]:
    """Draw a column for each of the last values, the newest at the right. The scale begins at 0."""
    room = max(width - 8, 1)
    values = values[-room:]
    top = max((1, *values))
    heights = [-(-value * rows * 8 // top) for value in values]  # Rounded up, so that only 0 is empty.
    scale = {0: "0", rows - 1: label(top)}
    lines = []
    for row in reversed(range(rows)):
        columns = "".join(_EIGHTHS[min(max(height - row * 8, 0), 8)] for height in heights)
        lines.append(_cut([(f"{scale.get(row, ''):>7} ", FAINT), (columns.rjust(room), style)], width))
    return lines


# The slot map


def slot_map(picture: ClusterSnapshot, width: int, rows: int) -> list[Line]:
    """Draw all slots from left to right, row by row, each cell in the colour of its owner.

    A range of slots shows the name of its owner once, in the row that has most of the range.
    """
    labels = _labels(picture.nodes.values())
    working = {node.node_id for node in picture.nodes.values() if node.is_working}
    cell_count = width * rows
    owners: list[str | None] = []
    for cell in range(cell_count):
        first, after = cell * SLOT_COUNT // cell_count, (cell + 1) * SLOT_COUNT // cell_count
        slots = range(first, max(after, first + 1))
        # A cell can cover several masters, and must not hide a slot that none serves.
        unserved = [owner for owner in picture.owners[slots.start : slots.stop] if owner not in working]
        owners.append(None if None in unserved else (unserved or [picture.owners[slots[len(slots) // 2]]])[0])
    opened = {slot * cell_count // SLOT_COUNT for slot in picture.open_slots}
    lines: list[Line] = [[] for _ in range(rows)]
    for owner, run in itertools.groupby(range(cell_count), key=lambda cell: owners[cell]):
        node = picture.nodes.get(owner or "")
        pieces = {row: list(cells) for row, cells in itertools.groupby(run, key=lambda cell: cell // width)}
        widest = max(pieces.values(), key=len)
        for row, cells in pieces.items():
            if node is None:
                lines[row].append(("×" * len(cells), BAD))
                continue
            label, filling = labels[node.node_id], " " if node.is_working else "×"
            text = (label if cells is widest and len(label) < len(cells) else "").center(len(cells), filling)
            text = "".join("»" if cell in opened else char for cell, char in zip(cells, text, strict=True))
            lines[row].append((text, f"bold #101418 on {colour_of(node)}" if node.is_working else RED_BAR))
    return [_cut(line, width) for line in lines]


def _labels(nodes: Iterable[NodeState]) -> dict[str, str]:
    """Return the shortest distinct names of the nodes: their ports, their hosts, or both."""
    nodes = list(nodes)
    for name in (lambda node: str(node.address.port), lambda node: node.address.host, lambda node: str(node.address)):
        labels = {node.node_id: name(node) for node in nodes}
        if len(set(labels.values())) == len(nodes):
            break
    return labels


# The table


_FURTHER_COLUMNS = ("MEMORY", "MAXMEMORY", "CLIENTS", "REQ/S")
_BY_IMPORTANCE = ("MAXMEMORY", "REQ/S", "SLOTS", "KEYS", "MEMORY", "ID", "CLIENTS", "ROLE")
"""The slot map takes the place of the ranges."""


def node_table(picture: ClusterSnapshot, width: int, height: int) -> list[Line]:
    """Return a line for each atomic slot migration, and one for each node. If these do not fit, each shard gets one.

    If the shards do not fit either, those with problems come first.
    """
    shards = picture.shards()
    labels = _labels(picture.nodes.values())
    moves = [_move_line(picture, job, labels, width) for job in picture.moves]
    is_compact = len(moves) + len(picture.nodes) + 1 > height and any(shard.replicas for shard in shards)
    if len(moves) + len(shards) + 1 > height:
        shards.sort(key=_urgency)
    marks, rows = [(" ", "")], []
    for shard in shards:
        for node in (shard.master,) if is_compact else (shard.master, *shard.replicas):
            name = labels[node.node_id] if width < _NARROW_COLUMNS else str(node.address)
            cells = table.cells_of(Member(name[:_NODE_WIDTH_MAX], node.node_id, node.master_id))
            cells["SLOTS"] = str(node.slot_count) if node.is_master and picture.groups is None else ""
            if is_compact or picture.groups is not None:  # The replicas need the room. Under Sentinel, there is no id.
                del cells["ID"]
            if is_compact:
                del cells["ROLE"]
            cells |= _load(node, has_gauge=width >= _GAUGE_COLUMNS)
            marks.append(("■" if node is shard.master else "└", colour_of(shard.master)))
            rows.append(Row(cells, _shard_state(shard, labels) if is_compact else [_state(node)]))
    room = width - 2 - _STATE_WIDTH
    laid_out = table.lay_out(rows, room, _BY_IMPORTANCE, _FURTHER_COLUMNS, "REPLICAS" if is_compact else "STATE")
    lines = [
        [mark, (" ", ""), *((text, _STYLES[tone]) for text, tone in line)]
        for mark, line in zip(marks, laid_out, strict=True)
    ]
    return [_cut(line, width) for line in (*moves, *lines)]


def _urgency(shard: Shard) -> tuple[bool, ...]:
    """Sort unserved slots first, then shards with an error, with a warning, and without a replica."""
    tones = {tone for _text, tone in map(_state, (shard.master, *shard.replicas))}
    is_served = shard.master.is_working or not shard.master.slot_count
    return is_served, Tone.BAD not in tones, Tone.WARNING not in tones, bool(shard.replicas)


def _move_line(picture: ClusterSnapshot, job: Job, labels: dict[str, str], width: int) -> Line:
    source, target = (labels.get(node_id, node_id[:8]) for node_id in (job.source_id, job.target_id))
    has_gauge = job.keys_total >= 0 and width >= _NARROW_COLUMNS
    gauge = ("━" * int(job.share_done * 10)).ljust(10, "·") + " " if has_gauge else ""
    head = f"» {counted(len(job.slots), 'slot')} {source} → {target} {gauge}"
    return [(head, colour_of(picture.nodes[job.source_id])), (progress_text(job), ""), (f"  {job.message}", WARNING)]


def _shard_state(shard: Shard, labels: dict[str, str]) -> table.Line:
    is_well = shard.master.is_working and not shard.master.suspected_by
    state = [] if is_well else [_state(shard.master), Piece("  ")]
    for node in shard.replicas:
        text, tone = own = _state(node)
        state += [
            Piece("● " if own == table.IN_SYNC else "▲ ", tone),
            Piece(labels[node.node_id]),
            Piece("  " if own == table.IN_SYNC else f" {text}  ", tone),
        ]
    return state


def _load(node: NodeState, *, has_gauge: bool) -> dict[str, str]:
    """Return the figures of a node by heading, or none for a node that has never answered."""
    if not node.run_id:
        return {}
    cells = {
        "KEYS": short_count(node.key_count),
        "MEMORY": short_bytes(node.memory_bytes),
        "CLIENTS": short_count(node.client_count),
        "REQ/S": short_count(node.requests_per_s),
    }
    if node.memory_limit_bytes:
        percent = _memory_percent(node)
        gauge = ("━" * (min(percent, 100) // 5)).ljust(20, "·")
        limit = short_bytes(node.memory_limit_bytes)
        cells["MAXMEMORY"] = f"{gauge} {percent:3}% of {limit:>7}" if has_gauge else f"{percent}%"
    return cells


def _memory_percent(node: NodeState) -> int:
    return 100 * node.memory_bytes // node.memory_limit_bytes if node.memory_limit_bytes else 0


def _state(node: NodeState) -> Piece:
    """Return the state of a node in a few words."""
    if node.is_failed:
        return table.FAILED
    if node.suspected_by:
        return Piece(f"suspected by {node.suspected_by}", Tone.BAD)
    if not node.is_answering:
        return table.NO_ANSWER
    if node.is_locked:
        return table.LOGIN_REFUSED
    if node.is_master:
        return Piece("near maxmemory", Tone.WARNING) if _memory_percent(node) >= _NEARLY_FULL_PERCENT else table.OK
    if not node.is_link_up:
        return table.NOT_IN_SYNC
    if node.lag_bytes > _LAG_SHOWN_BYTES:
        return Piece(f"{short_bytes(node.lag_bytes)} behind", Tone.WARNING)
    return table.IN_SYNC


def _cut(line: Line, width: int) -> Line:
    """Shorten a line to the width. Control characters in the names that servers send become question marks."""
    kept: Line = []
    for text, style in line:
        shown = text[:width]
        if not shown.isprintable():
            shown = "".join(char if char.isprintable() else "?" for char in shown)
        kept.append((shown, style))
        width -= len(text)
        if width <= 0:
            break
    return kept


# The timeline


def time_text(unix_ms: int) -> str:
    """Return the time of an event, with the date unless it is today."""
    moment = time.localtime(unix_ms / 1000)
    return time.strftime("%H:%M:%S" if moment[:3] == time.localtime()[:3] else "%b %d %H:%M", moment)


def timeline(events: Sequence[Event], clock_text: Sequence[str], width: int) -> list[Line]:
    """Return the events, the newest first. ``clock_text`` has the time of each. Long texts are wrapped."""
    lines: list[Line] = []
    for event, clock in zip(reversed(events), reversed(clock_text), strict=True):
        room = max(width - len(clock) - 2, 10)
        pieces = textwrap.wrap(event.text, room, break_long_words=False, break_on_hyphens=False)
        for index, piece in enumerate(pieces):
            before = clock if index == 0 else " " * len(clock)
            lines.append(_cut([(f"{before}  ", FAINT), (piece, _SEVERITY_STYLE[event.severity])], width))
    return lines
