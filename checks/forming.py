"""Clusters that form themselves, on real processes with names: ``python -m checks.forming``.

Each node has a network namespace, and all have the same command line. The check starts them in a random order, changes
and swaps all addresses, and empties disks. It prints the seconds from the last start until all nodes serve, and until
all replicas have their data. It fails if a key is lost, if the service takes longer than 5 s, or the rest
longer than 15 s.
"""

from __future__ import annotations

import argparse
import random
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from tests.support.containers import PORT, VOLUME, Container, Containers
from tests.support.machines import Network, machines_missing
from tests.support.waiting import eventually

_LIMIT_S: Final = 5.0
_WHOLE_LIMIT_S: Final = 15.0
_KEYS: Final = 100
_PASSWORD: Final = "a-password"
_TOKEN: Final = "the-token-of-this-cluster"
_REPLICAS: Final = {3: 2, 6: 1}


def _command(names: Sequence[str], replicas: int, token: str = _TOKEN) -> list[str]:
    members = " ".join(f"{name}:{PORT}" for name in names)
    return (
        f"redis-cluster-node --dir {VOLUME} --appendonly yes --requirepass {_PASSWORD} --masterauth {_PASSWORD} "
        f"--cluster-enabled yes --cluster-members {members} --cluster-replicas {replicas} --cluster-token {token}"
    ).split()


class Trial:
    """One cluster. Each event returns the nodes that it has stopped."""

    def __init__(self, containers: Containers, size: int, rng: random.Random) -> None:
        self.containers, self.rng = containers, rng
        names = [f"node-{number}" for number in range(size)]
        self.nodes = [containers.add(name, _command(names, _REPLICAS[size])) for name in names]
        self.keys: list[str] = []

    def first_start(self) -> list[Container]:
        return self.nodes

    def new_addresses(self) -> list[Container]:
        self.containers.stop(*self.nodes)
        for node in self.nodes:
            node.machine = self.containers.network.add_machine()
        return self.nodes

    def swapped_addresses(self) -> list[Container]:
        self.containers.stop(*self.nodes, by=signal.SIGKILL)
        ring = self.rng.sample(self.nodes, len(self.nodes))
        for node, machine in zip(ring, [node.machine for node in [*ring[1:], ring[0]]], strict=True):
            node.machine = machine
        return self.nodes

    def empty_master(self) -> list[Container]:
        return self._empty(self.containers.masters())

    def empty_replica(self) -> list[Container]:
        masters = self.containers.masters()
        return self._empty([node for node in self.nodes if node not in masters])

    def new_addresses_and_empty_master(self) -> list[Container]:
        self.write_keys()
        master = self.rng.choice(self.containers.masters())
        self.containers.stop(*self.nodes, by=signal.SIGKILL)
        master.empty_volume()
        return self.new_addresses()

    def _empty(self, candidates: Sequence[Container]) -> list[Container]:
        node = self.rng.choice(candidates)
        self.containers.stop(node, by=signal.SIGKILL)
        node.empty_volume()
        return [node]

    def recover(self, stopped: Sequence[Container]) -> tuple[float, float, int]:
        """Start nodes, and return the seconds until the service and until a whole cluster, and the lost keys."""
        containers = self.containers
        for node in self.rng.sample(stopped, len(stopped)):
            time.sleep(self.rng.uniform(0, 1))
            started = time.monotonic()
            containers.start(node)
        containers.wait_for_service(self.nodes)
        serving_s = time.monotonic() - started
        containers.wait_until_whole(self.nodes)
        whole_s = time.monotonic() - started
        lost = sum(containers.call(self.nodes[0], "GET", key) != key.encode() for key in self.keys)
        self.write_keys()
        return serving_s, whole_s, lost

    def write_keys(self) -> None:
        """Write new keys, and wait until the replicas have them."""
        for key in [f"key-{len(self.keys) + number}" for number in range(_KEYS)]:
            self.containers.call(self.nodes[0], "SET", key, key)
            self.keys.append(key)
        self.containers.wait_until_whole(self.nodes)

    def keeps_out_another_token(self) -> bool:
        """Start a node that lists the members and itself. Return whether it and the cluster stay as they are."""
        containers = self.containers

        def views() -> list[object]:
            tables = [containers.call(node, "CLUSTER", "NODES").decode().splitlines() for node in self.nodes]
            return [sorted((*row[:4], row[6], *row[8:]) for row in map(str.split, table)) for table in tables]

        before = views()
        names = [node.name for node in self.nodes]
        outsider = containers.add("outsider", _command([*names, "outsider"], _REPLICAS[len(names)], _TOKEN[::-1]))
        containers.start(outsider)
        eventually(lambda: containers.call(outsider, "CLUSTER", "MEET", self.nodes[0].machine.ip, PORT))
        eventually(
            lambda: int(containers.fields(outsider, "CLUSTER", "INFO")["cluster_token_refusals"]) > 3 * len(names)
        )
        rows = containers.call(outsider, "CLUSTER", "NODES").decode().splitlines()
        is_alone = all("myself" in row or "handshake" in row for row in rows)
        has_slots = containers.fields(outsider, "CLUSTER", "INFO")["cluster_slots_assigned"] != "0"
        return is_alone and not has_slots and containers.call(outsider, "DBSIZE") == 0 and views() == before


_EVENTS: Final[dict[str, Callable[[Trial], list[Container]]]] = {
    "the first start": Trial.first_start,
    "new addresses after SIGTERM": Trial.new_addresses,
    "swapped addresses after SIGKILL": Trial.swapped_addresses,
    "a master's disk is empty": Trial.empty_master,
    "a replica's disk is empty": Trial.empty_replica,
    "new addresses, and a master's disk is empty": Trial.new_addresses_and_empty_master,
}


def run(size: int, seed: int) -> bool:
    """Take one cluster through all events, and print a line for each. Return whether all was in order."""
    results = []
    with (
        tempfile.TemporaryDirectory(prefix="hashslot-forming-") as directory,
        Network() as network,
        Containers(network, Path(directory), _PASSWORD) as containers,
    ):
        trial = Trial(containers, size, random.Random(seed))
        for name, event in _EVENTS.items():
            serving_s, whole_s, lost = trial.recover(event(trial))
            results.append(serving_s <= _LIMIT_S and whole_s <= _WHOLE_LIMIT_S and not lost)
            text = f"serve after {serving_s:.1f} s, converged after {whole_s:.1f} s, {lost} keys lost"
            print(f"{size} nodes, {name}: {text}{'' if results[-1] else ' FAILED'}", flush=True)
        results.append(trial.keeps_out_another_token())
        print(f"{size} nodes, another token: {'nothing has changed' if results[-1] else 'FAILED'}", flush=True)
    return all(results)


def main(arguments: list[str]) -> int:
    """Run the check. Return 1 if it has failed."""
    parser = argparse.ArgumentParser(prog="python -m checks.forming", description="Check cluster bootstrap.")
    parser.add_argument("--nodes", type=int, choices=list(_REPLICAS), help="the size of the cluster (default: both)")
    parser.add_argument("--seed", type=int, default=0, help="chooses the order of starts and the disks (default: 0)")
    options = parser.parse_args(arguments)
    if reason := machines_missing():
        print(reason, file=sys.stderr)
        return 1
    results = [run(size, options.seed) for size in _REPLICAS if options.nodes in (None, size)]
    return int(not all(results))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
