"""The steps that concern the request at which a fault begins, its connection, or the instance that has sent it."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from random import Random
from typing import Final, NamedTuple

from cluster.simulation.machines.sentinel import MASTER
from cluster.simulation.script import begin_step
from cluster.simulation.steps.flow import Wait
from cluster.simulation.system.host import Host
from cluster.simulation.system.network import Endpoint
from cluster.simulation.testing.servers import Servers
from cluster.simulation.testing.traffic import Request

REPLY: Final = Wait(1000, bool)
"""The wait until the server has sent its reply. The reply is still under way then."""
_ARRIVAL_MS: Final = 4
"""A reply has arrived after this time, unless the network is slow."""
_WRITE_MS_MAX: Final = 3000
_FAILOVER_MS_MAX: Final = 4000
_OUTAGES: Final = (0.02, 0.3, 1.2, 2.5, 2.5, 3.5)
"""The lengths of an outage, as multiples of the time after which a master counts as failed."""
_LATE_MS: Final = (300, 1500, 6000)
"""The last delay outlasts the usual timeout of redis-py."""
_PAUSES_MS: Final = (200, 200, 1500, 1500, 6000, 12_000)


class Hit(NamedTuple):
    """The circumstances of one fault."""

    world: Servers
    request: Request
    rng: Random
    instances: list[Host]
    may_restart: Callable[[], bool]
    """A function that returns whether the test still wants the request's instance."""
    is_run_active: Callable[[], bool]
    recent_key: Callable[[], bytes]
    """Returns the request's key at the time of the request, and afterwards the latest key of any request."""

    def is_unobserved(self) -> bool:
        """Return whether the application has ended, so that prolonging the fault would only cost CPU time."""
        return not self.is_run_active() and not any(instance.is_running for instance in self.instances)

    @property
    def server_end(self) -> Endpoint:
        assert self.request.end.peer is not None
        return self.request.end.peer

    def tell(self, step: str, *values: object) -> None:
        """Add a step that hits the request's instance to the trace."""
        self.world.announce(step, self.request.instance, *values)


def any_moment(hit: Hit) -> Iterator[Wait]:
    """Wait for a delicate moment: before the request arrives, before its reply arrives, or soon after that."""
    waits = [REPLY, Wait(_ARRIVAL_MS), Wait(hit.rng.randint(0, 50))]
    yield from waits[: hit.rng.choice((0, 1, 1, 2, 2, 3))]


def await_write(hit: Hit, victim: str, counts: str) -> Iterator[Wait]:
    """Wait for some writes that change a master's data. A SET NX that finds its key is none."""
    if not hit.world.names[victim]:  # A Sentinel got the request.
        return
    server = hit.world.names[victim][0].server

    def changes() -> int:
        return server.keyspace.dirty + server.saving.saver.saved_changes

    seen = changes()

    def has_written() -> bool:
        nonlocal seen
        before, seen = seen, changes()
        return seen != before or not any(instance.is_running for instance in hit.instances)

    for _ in range(int(hit.rng.choice(counts.split("|")))):
        yield Wait(_WRITE_MS_MAX, has_written)


def outage(hit: Hit) -> Iterator[Wait]:
    """Wait for a time that is too short for a failover, or long enough."""
    yield Wait(int(hit.rng.choice(_OUTAGES) * hit.world.failure_timeout_ms))


def _cut(world: Servers, side: list[Host], others: list[Host]) -> None:
    pairs = [(one.ip, other.ip) for one in side for other in others if other not in side]
    world.network.cut.update(pairs, (pair[::-1] for pair in pairs))


def split(hit: Hit, victim: str) -> None:
    """Partition a server and the request's instance from all other servers and instances."""
    side: list[Host] = [*hit.world.names[victim], hit.request.instance]
    hit.world.announce("split", *side)
    _cut(hit.world, side, [*hit.world.machines, *hit.instances])


def cut_instance(hit: Hit) -> None:
    """Partition the instance from the servers."""
    hit.tell("cut-copy")
    _cut(hit.world, [hit.request.instance], list(hit.world.machines))


def lose_request(hit: Hit) -> None:
    """Break the connection at the instance's end."""
    hit.tell("lose-request")
    hit.world.network.reset(hit.request.end)


def lose_reply(hit: Hit) -> None:
    """Break the connection at the server's end, if a reply is under way."""
    if hit.server_end.queue:
        hit.tell("lose-reply")
        hit.world.network.reset(hit.server_end)


def hold(hit: Hit, end: Endpoint, late_ms: int) -> None:
    """Delay what one end of a connection sends, including the data in flight."""
    end.stalled_until_ms = hit.world.now_ms + late_ms
    end.queue[:] = [(ready_ms + late_ms, packet) for ready_ms, packet in end.queue]


def _delay(hit: Hit, step: str, end: Endpoint) -> Iterator[Wait]:
    hit.tell(step, late_ms := hit.rng.choice(_LATE_MS))
    hold(hit, end, late_ms)
    yield Wait(late_ms + _ARRIVAL_MS)


def force_failover(hit: Hit, victim: str) -> Iterator[Wait]:
    """Replace a master without waiting for its last writes."""
    world = hit.world
    if world.sentinels:
        # Hashslot's Sentinels would wait for those writes, but an application may run under redis-sentinel.
        contexts = [each.sentinel_engine.ctx for each in world.sentinels if each.is_ready]
        changed = [ctx for ctx in contexts if not ctx.fails_over_like_redis]
        for ctx in changed:
            ctx.fails_over_like_redis = True
        yield from begin_step(world, f"send any-sentinel SENTINEL FAILOVER {MASTER}")
        for ctx in changed:
            ctx.fails_over_like_redis = False
    elif world.provider is None:
        yield from begin_step(world, f"send replica-of-{victim} CLUSTER FAILOVER FORCE")
    elif successors := [node for node in world.nodes if node.is_awake and node.is_ready and not node.is_master]:
        world.announce("promote", successors[0])
        world.provider.promote(successors[0])


def overtake_instance(hit: Hit, victim: str) -> Iterator[Wait]:
    """Replace a master while the instance is paused, so that the other instances reach the new master first."""
    instance, master = hit.request.instance, hit.world.names[victim][0]
    if pauses := instance.is_awake:
        hit.tell("freeze")
        instance.stop()
    yield from force_failover(hit, victim)
    yield Wait(_FAILOVER_MS_MAX, lambda: not master.is_master)
    yield Wait(hit.rng.choice((400, 400, 1200)))
    if pauses:
        hit.tell("thaw")
        instance.resume()


def shift_instance_clock(hit: Hit) -> None:
    """Move the wall clock of the instance."""
    hit.tell("shift-clock", shift_ms := hit.rng.randint(-3000, 3000))
    hit.request.instance.unix_offset_ms += shift_ms


def pause_instance(hit: Hit) -> Iterator[Wait]:
    """Stop the instance for a while, as a long garbage collection or a frozen virtual machine does."""
    if (instance := hit.request.instance).is_awake:
        hit.tell("freeze")
        instance.stop()
        yield Wait(hit.rng.choice(_PAUSES_MS))
        hit.tell("thaw")
        instance.resume()


def kill_instance(hit: Hit) -> Iterator[Wait]:
    """Kill the instance, and start it again."""
    if (instance := hit.request.instance).is_running and not instance.has_finished:
        hit.tell("kill")
        instance.kill()
        yield Wait(hit.rng.choice((20, 300, 2000)))
        if hit.may_restart():
            hit.tell("start")
            instance.start()


STEPS: Final[dict[str, Callable[..., Iterator[Wait] | None]]] = {
    "await-reply": lambda _hit: iter([REPLY]),
    "await-write": await_write,
    "any-moment": any_moment,
    "outage": outage,
    "split": split,
    "cut-copy": cut_instance,
    "lose-request": lose_request,
    "lose-reply": lose_reply,
    "delay-request": lambda hit: _delay(hit, "delay-request", hit.request.end),
    "delay-reply": lambda hit: _delay(hit, "delay-reply", hit.server_end),
    "force-failover": force_failover,
    "overtake-copy": overtake_instance,
    "shift-copy-clock": shift_instance_clock,
    "pause-copy": pause_instance,
    "kill-copy": kill_instance,
}
