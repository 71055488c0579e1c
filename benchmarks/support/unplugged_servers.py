"""The servers and clients of lost_machine.py: durable shards, Redis with Sentinel, and etcd. Units: seconds."""

from __future__ import annotations

import base64
import contextlib
import http.client
import json
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Final, Literal, NamedTuple

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry
from redis.sentinel import Sentinel

from tests.support import processes
from tests.support.certificates import shared_certificates
from tests.support.clusters import NOT_YET
from tests.support.machine_clusters import KEY, ClusterOnMachines, Connect, Write, numbers_on, set_client
from tests.support.machines import Machine, Network
from tests.support.sentinels import NAME, RealSentinel
from tests.support.servers import RealRedis, Server
from tests.support.waiting import PATIENCE, eventually

CLIENT_TIMEOUT: Final = 0.2
"""The timeout of clients whose request can hang on the lost machine. They then repeat the request."""
PLAIN_PORT: Final = 6379
ETCD_PORT: Final = 2379
ETCD_PEER_PORT: Final = 2380


class Scene(NamedTuple):
    """The master's machine and the clients of one run."""

    master: Machine
    beside_master: Connect
    """The client that runs on the master's machine, and is unplugged with it."""
    ways: list[list[Connect]]
    """The other clients. Writes count as resumed once one client of each list is served."""


class Servers(NamedTuple):
    """Running servers with one master."""

    settle: Callable[[], Scene]
    """A function that waits until all servers follow one master."""
    numbers: Callable[[], set[int]]
    """A function that reads the written numbers from the master."""


def _sentinel_client(addresses: list[tuple[str, int]]) -> Connect:
    """Return the Sentinel client of redis-py."""

    @contextlib.contextmanager
    def connect() -> Iterator[Write]:
        def write(number: int) -> bool:
            try:
                return bool(master.sadd(KEY, number))
            except redis.RedisError:
                return False

        timeouts = dict.fromkeys(("socket_timeout", "socket_connect_timeout"), CLIENT_TIMEOUT)
        options: dict[str, Any] = {**timeouts, "retry": Retry(NoBackoff(), 0)}
        sentinel = Sentinel(addresses, sentinel_kwargs=options, **options)
        with contextlib.ExitStack() as stack:
            for each in sentinel.sentinels:
                stack.enter_context(each)
            master = stack.enter_context(sentinel.master_for(NAME))
            yield write

    return connect


@contextlib.contextmanager
def durable_shards(
    network: Network,
    *,
    shards: int = 1,
    members: int = 3,
    has_tls: bool = False,
    way: Literal["client port", "passed on", "Sentinel"] = "client port",
) -> Iterator[Servers]:
    """Start durable shards. `way` selects how the clients reach the master."""
    directives: dict[str, Any] = {} if way == "client port" else {"cluster_plain_port": PLAIN_PORT}
    tls = shared_certificates() if has_tls else None

    def settle() -> Scene:
        master, *replicas = shard = cluster.shard()
        ways = {
            "client port": [[cluster.client_of(node) for node in replicas]],
            "passed on": [[cluster.client_of(node, PLAIN_PORT)] for node in replicas],
            "Sentinel": [[_sentinel_client([(cluster.machine_of[node].ip, PLAIN_PORT) for node in shard])]],
        }
        return Scene(cluster.machine_of[master], cluster.client_of(master), ways[way])

    with ClusterOnMachines(network, shards, members - 1, tls=tls, **directives) as cluster:
        yield Servers(settle, lambda: numbers_on(cluster.shard()[0]))


@contextlib.contextmanager
def redis_with_sentinels(network: Network, *, down_after_ms: int | None = None) -> Iterator[Servers]:
    """Start three machines, each with a redis-server and a redis-sentinel."""
    machines = [network.add_machine() for _ in range(3)]
    nodes: dict[Server, Machine] = {RealRedis().put_on(machine): machine for machine in machines}
    first, *others = nodes
    address = first.address.replace(":", " ")
    for node in others:
        node.directives["replicaof"] = address
    lines = [f"monitor {NAME} {address} 2"]
    if down_after_ms:
        lines.append(f"down-after-milliseconds {NAME} {down_after_ms}")
    sentinels = {RealSentinel(sentinel=lines).put_on(machine): machine for machine in machines}

    def whole_master() -> Server:
        (master,) = [node for node in nodes if node.info("replication")["role"] == "master"]
        assert sum("state=online" in value for value in master.info("replication").values()) == 2
        return master

    def watched_master() -> Server:
        master = whole_master()
        for sentinel in sentinels:
            seen = sentinel.masters()[NAME]
            assert (seen["port"], seen["flags"]) == (str(master.port), "master")
            for question, flags in (("REPLICAS", b"slave"), ("SENTINELS", b"sentinel")):
                peers = sentinel.call("SENTINEL", question, NAME)
                assert [fields[fields.index(b"flags") + 1] for fields in peers] == [flags] * 2
        return master

    def wait_for(master: Callable[[], Server]) -> Server:
        return eventually(master, 2 * PATIENCE, interval=0.5, ignore=(*NOT_YET, ValueError))

    def settle() -> Scene:
        master = wait_for(watched_master)
        asking = _sentinel_client([(machine.ip, sentinel.port) for sentinel, machine in sentinels.items()])
        return Scene(nodes[master], set_client(nodes[master].ip, master.port), [[asking]])

    with contextlib.ExitStack() as stack:
        for node in nodes:
            stack.enter_context(node)
        wait_for(whole_master)
        for sentinel in sentinels:
            stack.enter_context(sentinel)
        yield Servers(settle, lambda: numbers_on(wait_for(watched_master)))


def etcd_version() -> str:
    """Return the version of the etcd on PATH."""
    return subprocess.run(["etcd", "--version"], capture_output=True, text=True, check=True).stdout.split()[2]


def _ask_etcd(machine: Machine, path: str, timeout: float = PATIENCE, **fields: bytes) -> Any:
    """Send a request to the JSON gateway of a member. Raises OSError unless it succeeds."""
    body = json.dumps({name: base64.b64encode(value).decode() for name, value in fields.items()})
    with contextlib.closing(http.client.HTTPConnection(machine.ip, ETCD_PORT, timeout)) as connection:
        connection.request("POST", f"/v3/{path}", body.encode())
        response = connection.getresponse()
        if response.status != http.HTTPStatus.OK:
            raise OSError(f"etcd answers {response.read()!r}")
        return json.load(response)


def _etcd_client(machine: Machine) -> Connect:
    def write(number: int) -> bool:
        return bool(_ask_etcd(machine, "kv/put", CLIENT_TIMEOUT, key=b"%d" % number, value=b"1"))

    return lambda: contextlib.nullcontext(write)


@contextlib.contextmanager
def etcd(network: Network) -> Iterator[Servers]:
    """Start three members of etcd."""
    machines = [network.add_machine() for _ in range(3)]
    peers = {machine: f"http://{machine.ip}:{ETCD_PEER_PORT}" for machine in machines}

    def leader() -> Machine:
        states = {machine: _ask_etcd(machine, "maintenance/status", CLIENT_TIMEOUT) for machine in machines}
        (elected,) = {state.get("leader") for state in states.values()}
        (found,) = [machine for machine, state in states.items() if state["header"]["member_id"] == elected]
        for machine in machines:  # A read needs the member's link to the leader.
            _ask_etcd(machine, "kv/range", CLIENT_TIMEOUT, key=b"none")
        return found

    def settle() -> Scene:
        master = machines[0].call(lambda: eventually(leader, ignore=(OSError, ValueError)))
        return Scene(master, _etcd_client(master), [[_etcd_client(other) for other in machines if other is not master]])

    def numbers() -> set[int]:
        found = machines[0].call(lambda: _ask_etcd(machines[0], "kv/range", key=b"0", range_end=b"a"))
        return {int(base64.b64decode(pair["key"])) for pair in found["kvs"]}

    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="hashslot-etcd-")))
        for machine, peer in peers.items():
            options = {
                "name": machine.ip,
                "initial-cluster": ",".join(f"{each.ip}={url}" for each, url in peers.items()),
                **dict.fromkeys(("listen-peer-urls", "initial-advertise-peer-urls"), peer),
                **dict.fromkeys(("listen-client-urls", "advertise-client-urls"), f"http://{machine.ip}:{ETCD_PORT}"),
            }
            command = machine.command(["etcd", *(f"--{name}={value}" for name, value in options.items())])
            stack.callback(processes.kill, processes.spawn(command, cwd=directory, log=directory / f"{machine.ip}.log"))
        yield Servers(settle, numbers)
