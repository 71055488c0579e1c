"""The connections of the live view, which ask all servers at the same time, once a second.

Uses asyncio, because Textual does. An unresponsive node does not delay the answers of others.

Every node is asked for its own figures. The node tables and event logs of all nodes grow with the square of the
cluster's size, so beyond 100 nodes only a sample is asked for them.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Collection
from typing import Any

import attrs
import hiredis

from cluster.admin.address import Address
from cluster.admin.connection import Credentials
from cluster.admin.inspection.history_merge import EventReport, parse_event_report
from cluster.admin.nodes.published_ports import as_published, may_be_published
from cluster.admin.nodes.versions import is_hashslot, is_valkey
from cluster.admin.slots.migration_jobs import parse_jobs
from cluster.admin.tls import make_context
from cluster.admin.watch.live_answers import Answer, Instance, Monitored, used_fields
from cluster.admin.watch.live_model import LiveModel, Report
from cluster.base.resp.replies import INCOMPLETE, ReplyReader
from cluster.extensions.history.events import Party

_ROUND_S = 1.0
_ROWS_PER_ROUND = 10_000
_SAMPLE_MIN = 5
_WAIT_STEPS = 20
_READ_BYTES = 65536
_REPLY_BYTES_MAX = 16 << 20  # CLUSTER NODES has 4 MB for 1000 nodes that own every other slot.


async def watch(model: LiveModel, poller: Poller) -> AsyncIterator[Report]:
    """Ask the servers once a second, and yield a report after each round."""
    try:
        while True:
            started_s = time.monotonic()
            for _ in range(2):  # Poll a newly discovered server at once, or it would appear unresponsive.
                asked = model.addresses()
                model.update(await poller.ask(asked, _ROUND_S), time.time_ns() // 1_000_000)
                if set(model.addresses()) <= set(asked):
                    break
            yield model.report()
            await asyncio.sleep(max(_ROUND_S - (time.monotonic() - started_s), 0.05))
    finally:
        poller.close()


@attrs.define
class Poller:
    """The connections to all nodes that answer."""

    credentials: Credentials
    _streams: dict[Address, tuple[asyncio.StreamReader, asyncio.StreamWriter]] = attrs.field(factory=dict)
    _without_jobs: set[Address] = attrs.field(factory=set)
    """The nodes that have refused CLUSTER GETSLOTMIGRATIONS on their present connection."""
    _event_reports: dict[Address, EventReport | None] = attrs.field(factory=dict)
    """The last events of each node. None: it has refused CLUSTER EVENTS on its present connection."""
    _sample: list[Address] = attrs.field(factory=list)
    """The nodes that are asked about the cluster."""
    _progress: int = 0
    """The number of connections made and of requests answered."""

    async def ask(self, addresses: Collection[Address], timeout_s: float) -> dict[Address, Answer]:
        """Ask every node, and return the answers. Stop waiting when no node has answered for ``timeout_s``."""
        self._choose_sample(addresses)
        tasks = {asyncio.create_task(self._ask_node(address)): address for address in addresses}
        all_done = asyncio.gather(*tasks, return_exceptions=True)
        try:
            await self._wait(all_done, timeout_s)
        finally:
            for task in tasks:
                task.cancel()
            await all_done
        answers: dict[Address, Answer] = {}
        for task, address in tasks.items():
            if not task.cancelled() and task.exception() is None:
                answers[address] = task.result()
        for address in self._streams.keys() - answers.keys():
            self._drop(address)
        return answers

    def _choose_sample(self, addresses: Collection[Address]) -> None:
        """Replace the sampled nodes that do not answer. The others stay, or differing opinions would flicker."""
        places = {address: place for place, address in enumerate(self._sample)}
        ranked = sorted(addresses, key=lambda one: (one not in self._streams, places.get(one, len(places)), hash(one)))
        self._sample = ranked[: max(_ROWS_PER_ROUND // len(addresses), _SAMPLE_MIN)]

    async def _wait(self, all_done: asyncio.Future[Any], timeout_s: float) -> None:
        """Count short waits instead of reading a clock, so that no node times out because this process is busy."""
        idle_steps = 0
        while idle_steps < _WAIT_STEPS and not all_done.done():
            before = self._progress
            await asyncio.wait([all_done], timeout=timeout_s / _WAIT_STEPS)
            idle_steps = idle_steps + 1 if self._progress == before else 0

    def close(self) -> None:
        for address in list(self._streams):
            self._drop(address)

    def _drop(self, address: Address) -> None:
        self._without_jobs.discard(address)
        self._event_reports.pop(address, None)
        if address in self._streams:
            self._streams.pop(address)[1].close()

    async def _connect(self, address: Address) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        tls = self.credentials.tls
        if tls is None:
            return await asyncio.open_connection(address.host, address.port)

        return await asyncio.open_connection(
            address.host, address.port, ssl=make_context(tls), server_hostname=tls.server_name(address) or ""
        )

    async def _ask_node(self, address: Address) -> Answer:
        if address in self._streams:
            try:
                return await self._ask_once(address)
            except OSError:  # The server may be well: Sentinel disconnects all clients in a failover.
                self._drop(address)
        return await self._ask_once(address)

    async def _ask_once(self, address: Address) -> Answer:
        """Poll one server with the commands for its mode. Any exception means that it does not answer as a server."""
        login = None
        if address not in self._streams:
            self._streams[address] = await self._connect(address)
            self._progress += 1
            login = self.credentials.auth_command()
        *_, reply = await self._call(address, *([login] if login else []), ("INFO",))
        at_ms = time.time_ns() // 1_000_000
        if not isinstance(reply, bytes) and str(reply).startswith(("NOAUTH", "NOPERM")):
            self._drop(address)
            return Answer({}, at_ms)
        info = used_fields(_text(reply))
        if info.get("cluster_enabled") == "1":
            if address not in self._sample:
                if info.get("loading") == "1":
                    raise ValueError("the node would refuse CLUSTER INFO")
                return await self._with_jobs(address, Answer(info, at_ms))
            replies = await self._call(address, ("CLUSTER", "INFO"), ("CLUSTER", "NODES"))
            answer = Answer.parse([_text(one) for one in (reply, *replies)], at_ms)
            if self.credentials.tls is not None:
                self.credentials.tls.note_hostnames(answer.rows)
            if may_be_published(address, answer.rows):
                (client_info,) = await self._call(address, ("CLIENT", "INFO"))
                answer = attrs.evolve(answer, rows=tuple(as_published(answer.rows, client_info)))
            return await self._with_events(address, await self._with_jobs(address, answer))
        if "sentinel_masters" in info:
            own_id, masters = await self._call(address, ("SENTINEL", "MYID"), ("SENTINEL", "MASTERS"))
            monitored = [await self._ask_about(address, _fields(master)) for master in masters]
            return Answer(info, at_ms, sentinel_id=_text(own_id), monitored=tuple(monitored))
        return Answer(info, at_ms)

    async def _with_jobs(self, address: Address, answer: Answer) -> Answer:
        may_have_jobs = answer.info.get("role") == "master" and (is_hashslot(answer.info) or is_valkey(answer.info))
        if not may_have_jobs or address in self._without_jobs:
            return answer
        jobs = parse_jobs(*await self._call(address, ("CLUSTER", "GETSLOTMIGRATIONS")))
        if jobs is None:
            self._without_jobs.add(address)
            return answer
        return attrs.evolve(answer, jobs=tuple(jobs))

    async def _with_events(self, address: Address, answer: Answer) -> Answer:
        """Add the node's events. The node sends them only if they have changed."""
        known = self._event_reports.get(address)
        if not is_hashslot(answer.info) or (known is None and address in self._event_reports):
            return answer
        asked_ms = time.time_ns() // 1_000_000
        (reply,) = await self._call(address, ("CLUSTER", "EVENTS", known.version if known else ""))
        node = Party(answer.myself.node_id, str(address))
        latest = parse_event_report(node, reply, asked_ms, time.time_ns() // 1_000_000)
        self._event_reports[address] = known if known and latest and known.version == latest.version else latest
        return attrs.evolve(answer, event_report=self._event_reports[address])

    async def _ask_about(self, sentinel: Address, master: dict[str, str]) -> Monitored:
        name = master["name"]
        replies = await self._call(sentinel, ("SENTINEL", "REPLICAS", name), ("SENTINEL", "SENTINELS", name))
        replicas, others = (tuple(Instance.parse(_fields(one)) for one in reply) for reply in replies)
        quorum, epoch = int(master["quorum"]), int(master["config-epoch"])
        return Monitored(name, quorum, epoch, Instance.parse(master), replicas, others)

    async def _call(self, address: Address, *commands: tuple[str, ...]) -> list[Any]:
        reader, writer = self._streams[address]
        # The stub describes a tuple of one element; it takes any number.
        writer.write(b"".join(hiredis.pack_command(command) for command in commands))  # type: ignore[arg-type]
        parser = ReplyReader(reply_bytes_max=_REPLY_BYTES_MAX)
        replies: list[Any] = []
        while len(replies) < len(commands):
            received = await reader.read(_READ_BYTES)
            if not received:
                raise ConnectionResetError
            parser.feed(received)
            while (reply := parser.gets()) is not INCOMPLETE:
                replies.append(reply)
        self._progress += 1
        return replies


def _text(reply: object) -> str:
    if not isinstance(reply, bytes):
        raise ValueError("an error reply")
    return reply.decode("utf-8", "replace")


def _fields(reply: list[bytes]) -> dict[str, str]:
    return dict(zip(map(_text, reply[::2]), map(_text, reply[1::2]), strict=True))
