"""The two Compose files, from a host with published ports only, while clients count their writes through faults."""

from __future__ import annotations

import contextlib
import json
import os
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from checks.containers.desktop import desktop
from checks.containers.guide import make_secrets
from checks.containers.workspace import COMPOSE_PROGRAM, DURABLE_SHARD, SIX_NODES, Container, Workspace, docker, output
from checks.containers.writers import Writer
from checks.kubernetes.terminal import blocks, patched
from tests.support.machines import Machine
from tests.support.waiting import eventually

_CLI: Final = str(Path(sys.executable).with_name("redis-cluster-cli"))
_KEYS: Final = ("b", "c", "a")
"""One for each of three shards. The faults hit the master of the first."""
_REPLICATION_LAG_S: Final = 1.0
_EARLY_FAILOVER_S: Final = 10
_WRITES_BETWEEN_FAULTS: Final = 100
_COMPOSE_AS_DOCKER: Final = f'#!/bin/sh\nshift\n[ "$1" = build ] || exec {COMPOSE_PROGRAM} "$@"\n'
"""Stands in for ``docker compose``. It builds nothing, because the image under test exists."""


class Cluster:
    """A running Compose file whose services are node-0, node-1 and so on."""

    def __init__(self, space: Workspace, file: str, host: Machine, ports: Sequence[int], password: str | None) -> None:
        self.space, self.file, self.host, self.ports, self.password = space, file, host, ports, password
        self.is_durable = file == DURABLE_SHARD
        self._override = space.directory / "override.json"

    def up(self) -> None:
        """Start the nodes in a new subnet, as Docker may do after `down`.

        The former network outlasts `down`. Otherwise, the nodes would try their old addresses on the host's networks.
        """
        self.network = self.space.network()
        override: dict[str, object] = {"networks": {"default": {"name": self.network, "external": True}}}
        if self.password and self.file == SIX_NODES:
            commands = (f"--port {port} --requirepass {self.password}" for port in self.ports)
            override["services"] = {f"node-{number}": {"command": each} for number, each in enumerate(commands)}
        self._override.write_text(json.dumps(override))
        self.compose("up", "--wait")

    def compose(self, *words: str) -> str:
        files = (f"--file={self.space.directory / self.file}", f"--file={self._override}")
        return output(COMPOSE_PROGRAM, f"--project-name={self.space.name}", *files, *words)

    def type_block(self, block: str) -> None:
        """Run commands of the guide on the host."""
        (program := self.space.directory / "docker").write_text(_COMPOSE_AS_DOCKER)
        program.chmod(0o755)
        variables = {
            "PATH": f"{program.parent}:{Path(_CLI).parent}:{os.environ['PATH']}",
            "COMPOSE_FILE": f"{self.space.directory / self.file}:{self._override}",
            "COMPOSE_PROJECT_NAME": self.space.name,
        }
        output(*self.host.command(["bash", "-ec", block]), cwd=self.space.directory, env=os.environ | variables)

    def on_host(self, *command: str) -> str:
        login = {"REDISCLI_AUTH": self.password} if self.password else {}
        return output(*self.host.command(["timeout", "120", *command]), env=os.environ | login)

    def cli(self, port: int, *words: str) -> str:
        return self.on_host("redis-cli", "-e", "-p", str(port), *words)

    def role(self, number: int) -> list[str]:
        """Return the words of a node's ROLE. The durable shard publishes no port that would tell it."""
        if not self.is_durable:
            return self.cli(self.ports[number], "ROLE").split()
        return self.container(number).cli("--no-auth-warning", "-a", self.password or "", "ROLE").split()

    def container(self, number: int) -> Container:
        return Container(f"{self.space.name}-node-{number}-1")

    def master(self) -> int:
        """Return the number of the node that serves the first key."""
        masters = [number for number in range(len(self.ports)) if self.role(number)[0] == "master"]
        if not self.is_durable:
            replies = {n: self.on_host("redis-cli", "-p", str(self.ports[n]), "EXISTS", _KEYS[0]) for n in masters}
            masters = [number for number, reply in replies.items() if reply.isdigit()]
        (master,) = masters
        return master

    def has_converged(self) -> bool:
        roles = [self.role(number) for number in range(len(self.ports))]
        replicas = sum(role[0] == "slave" and role[3] == "connected" for role in roles)
        if self.is_durable:
            return replicas == 2
        return replicas == 3 and all("fail" not in self.cli(port, "CLUSTER", "NODES") for port in self.ports)

    def proofs(self) -> int:
        """Return how often a replica has had the proof that crash detection needs."""
        return sum(container.log().count("This replica has all of its writes") for container in self.space.containers())

    def numbers_in(self, key: str) -> set[int]:
        return set(map(int, self.cli(self.ports[0], "-c", "LRANGE", key, "0", "-1").split()))


@contextlib.contextmanager
def _stop(cluster: Cluster, number: int) -> Iterator[None]:
    cluster.container(number).stop()
    yield
    docker("start", cluster.container(number).name)


@contextlib.contextmanager
def _kill(cluster: Cluster, number: int) -> Iterator[None]:
    docker("kill", cluster.container(number).name)
    yield
    docker("start", cluster.container(number).name)


@contextlib.contextmanager
def _restart(cluster: Cluster, number: int) -> Iterator[None]:
    docker("restart", cluster.container(number).name)
    yield


@contextlib.contextmanager
def _pause(cluster: Cluster, number: int) -> Iterator[None]:
    docker("pause", cluster.container(number).name)
    yield
    docker("unpause", cluster.container(number).name)


@contextlib.contextmanager
def _disconnect(cluster: Cluster, number: int) -> Iterator[None]:
    docker("network", "disconnect", cluster.network, cluster.container(number).name)
    yield
    docker("network", "connect", f"--alias=node-{number}", cluster.network, cluster.container(number).name)


@contextlib.contextmanager
def _down_and_up(cluster: Cluster, _number: int) -> Iterator[None]:
    cluster.compose("down")
    cluster.up()
    yield


@contextlib.contextmanager
def _throttle(cluster: Cluster, _number: int) -> Iterator[None]:
    """Limit all nodes for the rest of the run."""
    docker("update", "--cpus=0.2", *(container.name for container in cluster.space.containers()))
    yield


class Fault(NamedTuple):
    name: str
    inject: Callable[[Cluster, int], contextlib.AbstractContextManager[None]]
    """The fault lasts until the block ends."""
    is_abrupt: bool = False
    """An ordinary shard may lose the writes that its master has not yet replicated."""


FAULTS: Final = (
    Fault("stop", _stop),
    Fault("kill", _kill, is_abrupt=True),
    Fault("restart", _restart),
    Fault("pause", _pause, is_abrupt=True),
    Fault("network disconnect", _disconnect, is_abrupt=True),
    Fault("down and up", _down_and_up),
    Fault("--cpus 0.2", _throttle),
)


def _wait_for_writes(writers: Sequence[Writer], count: int) -> None:
    """Wait for further writes. One may have been on its way already, so two prove that a shard serves."""
    goals = {writer: len(writer.acknowledged) + count for writer in writers}
    eventually(lambda: all(len(one.acknowledged) >= goal for one, goal in goals.items()), message="writes resume")


def _count_writes_through_faults(cluster: Cluster) -> Iterator[str]:
    writers = [Writer(key, cluster.ports, cluster.password) for key in _KEYS[: 1 if cluster.is_durable else None]]
    lost_before: set[tuple[str, int]] = set()
    with contextlib.ExitStack() as stack:
        for writer in writers:
            stack.enter_context(writer.running_on(cluster.host))
        _wait_for_writes(writers, _WRITES_BETWEEN_FAULTS)
        for fault in FAULTS:
            proofs, master, began = cluster.proofs(), cluster.master(), time.monotonic()
            with fault.inject(cluster, master):
                injected = time.monotonic()
                _wait_for_writes(writers, 2)
            eventually(cluster.has_converged)
            _wait_for_writes(writers, _WRITES_BETWEEN_FAULTS)
            lost: dict[tuple[str, int], float] = {}
            for writer in writers:
                acknowledged, stored = list(writer.acknowledged), cluster.numbers_in(writer.key)
                lost |= {(writer.key, number): at for at, number in acknowledged if number not in stored}
            times = [at for write, at in lost.items() if write not in lost_before]
            may_lose = fault.is_abrupt and not cluster.is_durable
            assert all(may_lose and began - _REPLICATION_LAG_S < at < injected for at in times), (
                f"{fault.name} has lost the writes at these seconds: {[round(at - began, 2) for at in times]}"
            )
            lost_before = set(lost)
            outage_s = max(writer.longest_outage_s(began) for writer in writers)
            yield f"{fault.name}: no writes for {outage_s:.1f} s, {len(times)} lost"
            if fault.inject is _kill and not cluster.is_durable and outage_s > _EARLY_FAILOVER_S:
                assert cluster.proofs() == proofs, "crash detection has failed, although the replica had its proof"
                yield "the replica had no proof, so the node timeout applied"
    yield f"{sum(len(writer.acknowledged) for writer in writers):,} acknowledged writes, {len(lost_before)} lost"


@contextlib.contextmanager
def _started(space: Workspace, file: str, ports: range, password: str | None = None) -> Iterator[Cluster]:
    with desktop(space.published_ip, range(ports.start, ports.stop + 2)) as host:  # For one further shard.
        cluster = Cluster(space, file, host, ports, password)
        cluster.up()
        eventually(cluster.has_converged)
        yield cluster


def six_nodes_through_faults(space: Workspace) -> Iterator[str]:
    with _started(space, SIX_NODES, range(7000, 7006)) as cluster:
        yield from _count_writes_through_faults(cluster)


def six_nodes_with_a_password_through_faults(space: Workspace) -> Iterator[str]:
    with _started(space, SIX_NODES, range(7000, 7006), "a-password") as cluster:
        yield from _count_writes_through_faults(cluster)
        for port in cluster.ports:
            assert "cluster_unproven_nodes:0" in cluster.cli(port, "CLUSTER", "INFO"), f"the bus of {port} is open"


def durable_shard_through_faults(space: Workspace) -> Iterator[str]:
    with _started(space, DURABLE_SHARD, range(6380, 6383), make_secrets(space)) as cluster:
        yield from _count_writes_through_faults(cluster)


def _type_under_writes(cluster: Cluster, name: str, block: str) -> str:
    """Type commands that must replace every container, and lose no write."""
    keys = _KEYS[: 1 if cluster.is_durable else None]
    writers = [Writer(f"{{{key}}}{name}", cluster.ports, cluster.password) for key in keys]
    former, began = {container.name for container in cluster.space.containers()}, time.monotonic()
    with contextlib.ExitStack() as stack:
        for writer in writers:
            stack.enter_context(writer.running_on(cluster.host))
        _wait_for_writes(writers, 2)
        cluster.type_block(block)
        _wait_for_writes(writers, 2)
    assert former.isdisjoint(container.name for container in cluster.space.containers())
    for writer in writers:
        assert {number for _, number in writer.acknowledged} <= cluster.numbers_in(writer.key), "writes are lost"
    return f"{name}: no writes for {max(writer.longest_outage_s(began) for writer in writers):.1f} s, 0 lost"


def upgrade_of_the_durable_shard(space: Workspace) -> Iterator[str]:
    with _started(space, DURABLE_SHARD, range(6380, 6383), make_secrets(space)) as cluster:
        yield _type_under_writes(cluster, "upgrade", *blocks("Upgrade the shard"))


def growth_and_upgrade_of_six_nodes(space: Workspace) -> Iterator[str]:
    with _started(space, SIX_NODES, range(7000, 7006)) as cluster:
        roles = [cluster.role(number)[0] for number in range(6)]
        (upgrade,), (diff,), (grow,) = blocks("Upgrade them"), blocks("Add a shard", "diff"), blocks("Add a shard")
        file = space.directory / SIX_NODES
        file.write_text(patched(file.read_text(), space.adapted(diff)))
        yield _type_under_writes(cluster, "growth", f"({grow})\n{upgrade}")
        assert [cluster.role(number)[0] for number in range(6)] == roles
        assert "cluster_size:4" in cluster.cli(7007, "CLUSTER", "INFO").split()


def cli_through_published_ports(space: Workspace) -> Iterator[str]:
    """Run the tutorial's five commands. ``create`` and ``meet`` need nodes outside a cluster, so it resets all."""
    with _started(space, SIX_NODES, range(7000, 7006)) as cluster:
        nodes = [f"127.0.0.1:{port}" for port in cluster.ports]
        cluster.cli(7000, "-c", "SET", "b", "kept")
        old = cluster.master()
        new = next(number for number in range(6) if number != old and cluster.role(number)[0] == "master")
        cluster.on_host(_CLI, "reshard", nodes[0], "--from", nodes[old], "--to", nodes[new], "--slots=4000", "--yes")
        assert cluster.cli(cluster.ports[new], "GET", "b") == "kept"
        cluster.on_host(_CLI, "backup", nodes[0], str(space.directory / "backup"))
        cluster.container(0).execute("redis-cluster-cli", "check", nodes[0])
        assert json.loads(cluster.on_host(_CLI, "check", nodes[0], "--json"))["ok"]

        cluster.cli(cluster.ports[new], "FLUSHALL")
        for port in cluster.ports:
            cluster.cli(port, "CLUSTER", "RESET", "HARD")
        cluster.on_host(_CLI, "create", *nodes[:3], "--yes")
        cluster.on_host(_CLI, "meet", nodes[0], *nodes[3:])
        for master, replica in zip(nodes[:3], nodes[3:], strict=True):
            cluster.on_host(_CLI, "replicate", replica, master)
        cluster.on_host(_CLI, "check", nodes[0])
        eventually(cluster.has_converged)
        assert [cluster.cli(7005, "-c", "SET", key, "1") for key in _KEYS] == ["OK"] * 3
    yield "create, meet, replicate, reshard, check and backup work"
