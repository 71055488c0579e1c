"""A case of lasting.py on real Redis 7.0, with a network namespace for each node. It needs root, `ip` and `nft`.

Redis has no durable shards, so they become ordinary shards of the same size. A limit on the file size stands in for a
full or broken disk. A hung fsync cannot be injected.
"""

from __future__ import annotations

import contextlib
import resource
import subprocess
import time
from typing import Final

from checks.fault_matrix.lasting import CUT_FROM_MASTERS, DIRECTIVES, FIRST_MS, LAST_MS, PAUSE_MS, Case
from cluster.simulation.clients.keys import tag_of
from tests.support.clusters import NOT_YET, slot_ranges
from tests.support.machines import Machine, Network, machines_missing
from tests.support.servers import Server, make_server
from tests.support.waiting import eventually

_PARTITIONS: Final = {
    "no packets out": {"output": "oif eth0 drop"},
    "partition from peer": {"input": "ip saddr {peer} drop", "output": "ip daddr {peer} drop"},
    "no packets from peer": {"input": "ip saddr {peer} drop"},
    "no packets to peer": {"output": "ip daddr {peer} drop"},
}
"""The rule of nft for each hook."""


def run(case: Case) -> str | None:
    """Return ``ok`` or ``DOWN``, or None if the fault cannot be injected."""
    if case.fault == "hung fsync":
        return None
    if reason := machines_missing(loses_packets=True):
        raise SystemExit(reason)
    sizes = [int(shard.partition(":")[0]) for shard in case.shards.split()]
    with Network() as network, contextlib.ExitStack() as stack:
        nodes = []
        for _ in range(sum(sizes)):
            node = make_server("real", cluster=True, appendonly="yes", appendfsync=case.appendfsync, **DIRECTIVES)
            nodes.append(stack.enter_context(node.put_on(network.add_machine())))
            stack.callback(node.kill9)  # A graceful shutdown would wait for unreachable replicas.
        form(nodes, network.machines[0].ip, sizes)
        _inject(case, nodes, network.machines)
        begin_s = time.monotonic()
        while (elapsed_ms := (time.monotonic() - begin_s) * 1000) < LAST_MS:
            if any(map(_acknowledges_write, nodes)) and elapsed_ms >= FIRST_MS:
                return "ok"
            time.sleep(PAUSE_MS / 1000)
        return "DOWN"


def form(nodes: list[Server], first_ip: str, sizes: list[int]) -> None:
    """Create the cluster in the simulator's order: the masters, then the first replica of each shard, and so on."""
    for index, slots in enumerate(slot_ranges(len(sizes))):
        nodes[index].call("CLUSTER", "ADDSLOTSRANGE", *slots)
        nodes[index].call("CLUSTER", "SET-CONFIG-EPOCH", index + 1)
    for node in nodes[1:]:
        node.call("CLUSTER", "MEET", first_ip, nodes[0].port)
    ids = [node.call("CLUSTER", "MYID") for node in nodes]
    eventually(lambda: all(node_id in node.call("CLUSTER", "NODES") for node in nodes for node_id in ids))
    replicas = nodes[len(sizes) :]
    masters = [ids[index] for rank in range(1, max(sizes)) for index, size in enumerate(sizes) if rank < size]
    for replica, master_id in zip(replicas, masters, strict=True):
        replica.call("CLUSTER", "REPLICATE", master_id)
    eventually(lambda: all(replica.info()["master_link_status"] == "up" for replica in replicas), ignore=NOT_YET)
    eventually(lambda: all(node.call("CLUSTER", "NODES").count(b"slave") == len(replicas) for node in nodes))
    eventually(lambda: all(b"cluster_state:ok" in node.call("CLUSTER", "INFO") for node in nodes))
    eventually(lambda: _acknowledges_write(nodes[0]))


def _inject(case: Case, nodes: list[Server], machines: list[Machine]) -> None:
    node, machine, peer = nodes[case.faulty_index], machines[case.faulty_index], machines[case.peer_index]
    if case.fault == "frozen process":
        node.pause()
    elif case.fault in ("full disk", "broken disk"):
        resource.prlimit(node.pid, resource.RLIMIT_FSIZE, (0, resource.RLIM_INFINITY))
    elif case.fault in _PARTITIONS:
        for hook, rule in _PARTITIONS[case.fault].items():
            _add_rule(machine, hook, rule.format(peer=peer.ip))
    elif case.fault == CUT_FROM_MASTERS:
        for index in case.other_master_indexes:
            for hook, rule in _PARTITIONS["partition from peer"].items():
                _add_rule(machine, hook, rule.format(peer=machines[index].ip))
    else:
        action, direction, kind = case.fault.split()
        data, bus = [str(each.port) for each in nodes], [str(each.bus_port) for each in nodes]
        ports = ", ".join({"data": data, "bus": bus, "both": data + bus}[kind])
        hook, interface = ("output", "oif") if direction == "outgoing" else ("input", "iif")
        verdict = "drop" if action == "drop" else "reject with tcp reset"
        _add_rule(machine, hook, f"{interface} eth0 tcp dport {{ {ports} }} {verdict}")


def _add_rule(machine: Machine, hook: str, rule: str) -> None:
    table = f"table ip fault {{ chain on_{hook} {{ type filter hook {hook} priority 0; {rule}; }}; }}"
    subprocess.run(machine.command(["nft", table]), check=True)


def _acknowledges_write(node: Server) -> bool:
    with contextlib.suppress(*NOT_YET), node.raw(timeout=PAUSE_MS / 1000) as connection:
        connection.call("SET", tag_of(0), 1)
        return True
    return False
