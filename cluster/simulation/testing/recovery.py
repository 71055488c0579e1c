"""The steps of recovery faults, which a client survives only by following the topology or by retrying for long.

Each begins with healthy servers. A step does nothing if the servers themselves could not recover from it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final

from cluster.simulation import convergence
from cluster.simulation.machines.node import PORT, Node
from cluster.simulation.machines.sentinel import MASTER, Sentinel
from cluster.simulation.machines.topologies import SENTINEL_OPTIONS
from cluster.simulation.script import begin_step
from cluster.simulation.steps import migrations
from cluster.simulation.steps.flow import Wait
from cluster.simulation.testing import membership, provider
from cluster.simulation.testing.membership import is_redundant, keeps_a_seed_address, until, until_healthy
from cluster.simulation.testing.servers import Servers
from cluster.simulation.testing.steps import Hit, hold, outage
from cluster.slots.hashing import key_slot
from cluster.slots.ranges import bits_to_ranges

_REDIS_NODE_TIMEOUT_MS: Final = 15_000
_REDIS_DOWN_AFTER_MS: Final = 30_000
_HEAD_START_MS: Final = 30
"""The triggering request is delayed this long, so that even a key that is used only once gets ASK."""
_DRAIN_MS: Final = 10
"""The time in which the last packets of a process leave its machine."""
_FAILOVERS_MIN: Final = 3
_FAILOVERS_MAX: Final = 12
_FAILOVER_MS_MAX: Final = 6000
_SERIES_MS_MAX: Final = 45_000


def _linger(hit: Hit, *durations_ms: int) -> Iterator[Wait]:
    """Keep the present state for one of these durations, but not after the last instance has ended."""
    return until(hit.world, hit.is_unobserved, hit.rng.choice(durations_ms))


def _until_replaced(world: Servers, node: Node, gives_up: Callable[[], bool] = bool) -> Iterator[Wait]:
    world.away.append(node)
    yield from until(world, lambda: gives_up() or not convergence.why_machines_not_converged(world))
    world.away.remove(node)


def _shut_down(world: Servers, nodes: list[Node]) -> Iterator[Wait]:
    yield from begin_step(world, " ".join(map(str, ("stop", *nodes))))
    yield Wait(_DRAIN_MS)


# -- machines -------------------------------------------------------------------------------------------


def lose_machine(hit: Hit, victim: str, how: str) -> Iterator[Wait]:
    """End a machine for good. A server is replaced later, or an application that uses WAIT could never go on."""
    world = hit.world
    for machine in world.names[victim][:1]:
        if not (is_redundant(world, machine) and keeps_a_seed_address(world, [machine])):
            return
        yield from begin_step(world, f"{how} {machine}")
        yield from _replace(hit, machine)


def _replace(hit: Hit, machine: Node) -> Iterator[Wait]:
    world = hit.world
    world.announce("stay-away", machine)
    if isinstance(machine, Sentinel):
        world.sentinels.remove(machine)
        return
    world.retire(machine)
    yield from until_healthy(world)
    yield from _linger(hit, 500, 3000)
    membership.forget(world, [machine])
    yield from membership.add_replica(world, world.shard_of(machine)[0])


def change_address(hit: Hit, victim: str) -> Iterator[Wait]:
    """Restart a server at another address, like a rescheduled pod. The old one refuses connections, or drops them."""
    world = hit.world
    for node in world.names[victim][:1]:
        if not (keeps_a_seed_address(world, [node]) and (node.in_cluster or is_redundant(world, node))):
            return
        old_ip = node.ip
        yield from _shut_down(world, [node])
        # Only cluster nodes can follow a master to its new address. Other servers have to fail over first.
        yield from outage(hit) if node.in_cluster else _until_replaced(world, node)
        master = world.shard_of(node)[0]
        yield from begin_step(world, f"new-address {node}")
        world.network.hosts[old_ip].is_powered = hit.rng.choice((True, False))
        world.announce("start-at", node, node.ip, old_ip)
        is_standalone = not node.in_cluster
        if node.in_cluster:  # Otherwise it would send clients to the old address in its nodes.conf.
            node.directives["cluster_announce_ip"] = node.ip
        node.start()
        if is_standalone:
            yield from membership.replicate(world, node, master)


# -- failovers ------------------------------------------------------------------------------------------


def fail_slowly(hit: Hit, victim: str, how: str) -> Iterator[Wait]:
    """End a master, and let its failover take as long as with Redis's default timeouts."""
    world, master = hit.world, hit.world.names[victim][0]
    if not is_redundant(world, master):
        yield from begin_step(world, f"{how} {master}")
        yield from _linger(hit, _REDIS_NODE_TIMEOUT_MS)
        return
    settings = master.settings
    if master.in_cluster:
        usual = settings.cluster_node_timeout, settings.cluster_crash_timeout, settings.cluster_silence_timeout
        slow_ms = max(usual[0], _REDIS_NODE_TIMEOUT_MS)
    else:
        usual = SENTINEL_OPTIONS["down-after-milliseconds"] if world.sentinels else provider.PATIENCE_MS, 0, 0
        slow_ms = _REDIS_DOWN_AFTER_MS
    _set_timeouts(world, slow_ms, 0, 0)
    yield from begin_step(world, f"{how} {master}")
    world.announce("detect-after", slow_ms)
    yield from _until_replaced(world, master, hit.is_unobserved)
    _set_timeouts(world, *usual)
    # Its return would rescue a client that has stopped refreshing the topology during the long wait.
    if not hit.is_unobserved() and keeps_a_seed_address(world, [master]):
        yield from _replace(hit, master)


def _set_timeouts(world: Servers, failure_ms: int, crash_ms: int, silence_ms: int) -> None:
    if world.provider is not None:
        world.provider.patience_ms = failure_ms
    for sentinel in world.sentinels:
        sentinel.try_command("SENTINEL", "SET", MASTER, "down-after-milliseconds", failure_ms)
    for node in world.nodes:
        if node.in_cluster:
            fast_detection = ("cluster-crash-timeout", crash_ms, "cluster-silence-timeout", silence_ms)
            node.try_command("CONFIG", "SET", "cluster-node-timeout", failure_ms, *fast_detection)


def repeat_failovers(hit: Hit, victim: str) -> Iterator[Wait]:
    """Fail one shard over again and again, which exposes whatever a client leaks or counts at each failover."""
    world, end_ms = hit.world, hit.world.now_ms + _SERIES_MS_MAX
    for count in range(1, _FAILOVERS_MAX + 1):
        yield from _fail_over(hit, *world.shard_of(world.names[victim][0]))
        yield from _linger(hit, 100, 500)
        if hit.is_unobserved() or world.now_ms >= end_ms or (count >= _FAILOVERS_MIN and not hit.is_run_active()):
            return


def _fail_over(hit: Hit, master: Node, *replicas: Node) -> Iterator[Wait]:
    world = hit.world
    if not replicas:
        return
    if world.sentinels:
        yield from begin_step(world, f"send any-sentinel SENTINEL FAILOVER {MASTER}")
    elif master.in_cluster:
        yield from begin_step(world, f"send {hit.rng.choice(replicas)} CLUSTER FAILOVER")
    else:
        yield from begin_step(world, f"send {master} FAILOVER TIMEOUT 1000")
    yield from until(world, lambda: not master.is_master, _FAILOVER_MS_MAX)
    yield from until_healthy(world)


def break_handshake(hit: Hit) -> Iterator[Wait]:
    """Break the instance's next connection at one of its first replies, while the client is still setting it up."""
    instance = hit.request.instance
    known = set(instance.endpoints)
    yield Wait(_FAILOVER_MS_MAX, lambda: hit.is_unobserved() or not known.issuperset(instance.endpoints))
    for end in [end for end in instance.endpoints if end not in known][:1]:
        yield Wait(hit.rng.choice((0, 0, 4, 8)))
        if end.peer is not None and isinstance(end.peer.host, Node):
            hit.tell("break-handshake")
            hit.world.network.reset(end.peer)


# -- slots and shards -----------------------------------------------------------------------------------


def _known_targets(world: Servers, slot: int) -> list[Node]:
    """Return the masters to which ASK may point. An address that is new to clients is left to ``ask_new_node``."""
    masters = membership.masters_with_slots(world)
    return [node for node in masters if membership.has_initial_address(world, node) and not node.claims(slot)]


def move_keys_to_known_master(hit: Hit, slot: str) -> Iterator[Wait]:
    """Migrate a slot key by key, without a pause."""
    world = hit.world
    if all(membership.has_initial_address(world, node) for node in world.nodes):
        yield from begin_step(world, f"move-keys {slot}")
    elif targets := _known_targets(world, int(slot)):
        yield from begin_step(world, f"move-keys {hit.rng.choice(targets)} {slot}")


def open_migration(hit: Hit) -> Iterator[Wait]:
    """Migrate the request's slot slowly to another shard."""
    if targets := _known_targets(hit.world, key_slot(hit.recent_key())):
        hold(hit, hit.request.end, _HEAD_START_MS)
        yield from _migrate_slowly(hit, hit.rng.choice(targets))


def _migrate_slowly(hit: Hit, target: Node) -> Iterator[Wait]:
    """Move the latest key, and pause. Requests for it get ASK, and those that also name an unmoved key TRYAGAIN."""
    world, key = hit.world, hit.recent_key()
    if (source := world.owner_of(slot := key_slot(key))) is None:
        return
    world.announce("open-migration", target, slot)
    target.try_command("CLUSTER", "SETSLOT", slot, "IMPORTING", source.node_id)
    source.try_command("CLUSTER", "SETSLOT", slot, "MIGRATING", target.node_id)
    source.try_command("MIGRATE", target.ip, PORT, "", 0, migrations.MIGRATE_MS, "KEYS", key)
    yield Wait(_HEAD_START_MS)
    yield from _linger(hit, 300, 1500, 4000)
    yield from migrations.move_keys(world, [target], slot)
    world.announce("end-migration", target, slot)


def add_shard(hit: Hit, migration: str) -> Iterator[Wait]:
    """Add a shard, and give it a slot by an ``atomic`` or a ``slow`` migration. Clients do not know its nodes yet."""
    world, donor = hit.world, hit.request.node
    master, *replicas = new = [membership.node_like(world, donor) for _ in range(1 + world.setup.replicas)]
    world.announce("add-shard", *new)
    yield from membership.meet(world, new)
    if functions := donor.command("FUNCTION", "DUMP"):  # As `redis-cli --cluster add-node` does.
        master.try_command("FUNCTION", "RESTORE", functions)
    for replica in replicas:
        yield from membership.replicate(world, replica, master)
    yield from until_healthy(world)
    if migration == "slow":
        yield from _migrate_slowly(hit, master)
    else:
        yield from begin_step(world, f"migrate {master} {key_slot(hit.recent_key())}")


def remove_shard(hit: Hit, victim: str) -> Iterator[Wait]:
    """Migrate all slots of a shard to another one, and remove its nodes."""
    world, source = hit.world, hit.world.names[victim][0]
    leaving = world.shard_of(source)
    targets = [node for node in membership.masters_with_slots(world) if node is not source]
    if not (targets and keeps_a_seed_address(world, leaving)):
        return
    target = hit.rng.choice(targets)
    bounds = [slot for each in bits_to_ranges(source.state.myself.slot_bits) for slot in each]
    if not source.try_command("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", *bounds, "NODE", target.node_id):
        return
    world.announce("remove-shard", source)
    yield from until_healthy(world)
    if not any(node.state.myself.slot_count for node in leaving):
        yield from _shut_down(world, leaving)
        world.announce("stay-away", *leaving)
        for node in leaving:
            world.retire(node)
        membership.forget(world, leaving)


STEPS: Final[dict[str, Callable[..., Iterator[Wait] | None]]] = {
    "lose-machine": lose_machine,
    "change-address": change_address,
    "fail-slowly": fail_slowly,
    "repeat-failovers": repeat_failovers,
    "break-handshake": break_handshake,
    "move-keys-to-known-master": move_keys_to_known_master,
    "open-migration": open_migration,
    "add-shard": add_shard,
    "remove-shard": remove_shard,
    "recover": lambda hit: until_healthy(hit.world),
}
