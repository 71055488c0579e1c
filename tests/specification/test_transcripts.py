"""Whole transcripts of the bus, compared with the expected output in testdata/.

A transcript has every message, connection and sync of nodes.conf, under the default ``failover-behavior``.
``B -> A C PONG`` is a PONG from B to A and to C. A heartbeat shows the nodes that its gossip flags as PFAIL or FAIL,
and it shows its sender's role in that node's first heartbeat and whenever the role, slots or config epoch change.

After an intended change of the protocol, ``make reference`` rewrites the files, and the copy in the manual.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from cluster.base.settings import Settings
from cluster.gossip.nodes import NodeFlags
from cluster.gossip.wire.header import Header
from cluster.gossip.wire.messages import Gossip
from cluster.slots.ranges import bitmap_to_ranges
from tests.specification.network import NODE_TIMEOUT, TICK, Network
from tests.specification.transcript import Event, Transcript, details, name_of
from tests.support.pages import REPOSITORY, with_generated

TESTDATA = Path(__file__).with_name("testdata")
DOCUMENT = REPOSITORY / "docs" / "how-it-works" / "failover.md"

Steps = Iterator[tuple[str, Transcript]]
"""The steps of a scenario, each with its description and all that follows from it."""


class DefaultNetwork(Network):
    behavior = Settings().failover_behavior


@pytest.fixture
def behavior():
    """Replaces the fixture of conftest.py, so that each test runs once."""


def failover() -> Steps:
    net = DefaultNetwork("A B C A1")
    a, b, c, a1 = net.nodes
    a.stop()
    net.run(NODE_TIMEOUT + 4 * TICK)  # The transcript begins at the tick of the first suspicion.
    assert b.flags(a) == c.flags(a) == a1.flags(a) == ""
    yield "A has stopped, and the pings to it time out.", net.run_until(lambda: b.owner(0) is c.owner(0) is a1)


def reshard() -> Steps:
    net = DefaultNetwork("A B C")
    a, b, c = net.nodes
    slot = 3300
    yield "A owns slot 3300. The masters exchange heartbeats.", net.run(NODE_TIMEOUT // 2)
    yield "On B: CLUSTER SETSLOT 3300 IMPORTING A", b.cluster("set_slot_importing", slot, a)
    yield "On A: CLUSTER SETSLOT 3300 MIGRATING B", a.cluster("set_slot_migrating", slot, b)
    yield (
        "MIGRATE moves the keys, without the bus. On B: CLUSTER SETSLOT 3300 NODE B",
        b.cluster("set_slot_node", slot, b),
    )
    yield "On A: CLUSTER SETSLOT 3300 NODE B", a.cluster("set_slot_node", slot, b)
    yield "The heartbeats of A no longer claim the slot.", net.run(NODE_TIMEOUT // 2)
    assert a.owner(slot) is b.owner(slot) is c.owner(slot) is b


def rejoin() -> Steps:
    net = DefaultNetwork("A B C A1")
    a, *others = net.nodes
    a.stop()
    net.run_until(lambda: net["A1"].master is None)
    a.restart()
    yield "A1 has replaced A, which restarts with its old nodes.conf.", net.run_until(lambda: a.master is net["A1"])
    yield (
        "The others reach A again, and clear its flag FAIL.",
        net.run_until(lambda: not any(one.flags(a) for one in others)),
    )


SCENARIOS = (failover, reshard, rejoin)


def render(scenario: Callable[[], Steps]) -> str:
    roles: dict[str, str] = {}
    return "\n".join(
        f"# {description}\n" + "".join(f"{line}\n" for line in lines(transcript, roles))
        for description, transcript in scenario()
    )


def lines(transcript: Transcript, roles: dict[str, str]) -> Iterator[str]:
    """Yield the lines of a step. ``roles`` has the last role that was shown for each node."""
    for event, receivers in broadcasts(transcript):
        if event.message is None:
            yield event.line
            continue
        header = event.message.header
        line = " ".join([name_of(header.sender), "->", *receivers, event.kind, *details(event.message)])
        notes = failures_in(event)
        if isinstance(event.message.body, Gossip) and roles.get(header.sender) != role(header):
            roles[header.sender] = role(header)
            notes.insert(0, role(header))
        yield f"{line} ({'; '.join(notes)})" if notes else line


def broadcasts(transcript: Transcript) -> list[tuple[Event, list[str]]]:
    """Return the events with their receivers. Consecutive messages that differ only in the receiver become one."""
    joined: list[tuple[Event, list[str]]] = []
    for event in transcript.events:
        receivers = event.line.partition(f" {event.kind}")[0].split()[2:]
        if joined and is_same_message(joined[-1][0], event) and set(joined[-1][1]).isdisjoint(receivers):
            joined[-1][1].extend(receivers)
        else:
            joined.append((event, receivers))
    return joined


def is_same_message(one: Event, other: Event) -> bool:
    """Return whether both events are messages that would get the same line. Their other gossip is random."""
    if one.message is None or other.message is None:
        return False
    first, second = ((e.at_ms, e.message.header, failures_in(e), [*details(e.message)]) for e in (one, other))
    return first == second


def failures_in(event: Event) -> list[str]:
    entries = event.message.body.entries if isinstance(event.message.body, Gossip) else ()
    flags = NodeFlags.PFAIL, NodeFlags.FAIL
    return [f"{name_of(entry.node_id)} is {flag.name}" for entry in entries for flag in flags if entry.flags & flag]


def role(header: Header) -> str:
    if header.master_id:
        return f"replica of {name_of(header.master_id)}"
    return f"slots {' '.join(map(str, bitmap_to_ranges(header.slots)))}, epoch {header.config_epoch}"


def path_of(scenario: Callable[[], Steps]) -> Path:
    return TESTDATA / f"{scenario.__name__}.txt"


def updated(page: str) -> str:
    return with_generated(page, f"```text\n{path_of(failover).read_text()}```")


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_transcript_equals_its_file(scenario):
    assert render(scenario) == path_of(scenario).read_text(), "if the change is intended: make reference"


def test_manual_shows_the_transcript_of_the_failover():
    document = DOCUMENT.read_text()
    assert document == updated(document), "bring it up to date: make reference"
