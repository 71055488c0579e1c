"""The usual commands of the images. Those of hashslot-redis are the forms that public Compose files give `redis`."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from typing import Final

from checks.containers.workspace import Container, Workspace, docker
from checks.images.engines import IMAGES
from tests.support.waiting import eventually

REDIS: Final = IMAGES["redis"]
NODE: Final = IMAGES["node"]
_FILE: Final = "/etc/redis/redis.conf"
_FORMS: Final = {
    (): ("0", 999),
    ("--maxmemory", "64000000"): ("64000000", 999),
    (_FILE,): ("32000000", 999),
    ("redis-server", _FILE, "--maxmemory", "64000000"): ("64000000", 999),
    ("sh", "-c", f"cp {_FILE} /etc/copy.conf && exec redis-server /etc/copy.conf"): ("32000000", 0),
    ("sh", "-c", "exec gosu redis redis-server"): ("0", 999),
    ("sh", "-c", f"exec docker-entrypoint.sh {_FILE}"): ("32000000", 999),
}
"""For each command, the resulting maxmemory and the server's user."""
_CHECK_COUNT: Final = 10
_CPU_NANOSECONDS: Final = """
cat /sys/fs/cgroup/cpuacct/cpuacct.usage 2>/dev/null || awk '/^usage_usec/ { print $2 "000" }' /sys/fs/cgroup/cpu.stat
cut -d ' ' -f 1 /proc/1/schedstat
"""
"""Prints the CPU time of the container, with either version of cgroups, and that of the node's main thread."""
_SENTINEL: Final = """sentinel monitor main {} 6379 2
sentinel down-after-milliseconds main 3000
sentinel failover-timeout main 5000
"""


def _setting(server: Container, name: str) -> str:
    return server.cli("CONFIG", "GET", name).split()[1]


def _user_of_process_1(container: Container) -> int:
    return int(container.execute("awk", "/^Uid/ { print $2 }", "/proc/1/status"))


def official_commands(space: Workspace) -> Iterator[str]:
    network, file = f"--network={space.network()}", space.mount(_FILE, "maxmemory 32000000\n")
    for command, expected in _FORMS.items():
        server = space.start(REDIS, *command, options=(network, file))
        server.wait_for_server()
        assert (_setting(server, "maxmemory"), _user_of_process_1(server)) == expected, command
        assert (_setting(server, "cluster-enabled"), _setting(server, "shutdown-timeout")) == ("no", "5")
        assert _setting(server, "failover-behavior") == "no-handover"
        assert server.cli("-h", server.ip(), "SET", "order:17", "paid") == "OK"  # Not from a loopback address.
        server.stop()
    assert not server.inspect()["Config"].get("Healthcheck")
    assert space.run(REDIS, "redis-server", "--version").startswith("Redis server v=7.0.")
    programs = ("redis-cli", "redis-benchmark", "redis-check-aof", "redis-check-rdb", "gosu")
    space.run(REDIS, "ls", "--dereference", *(f"/usr/local/bin/{program}" for program in programs))
    yield f"{len(_FORMS)} forms of redis-server run, and stop with status 0"


def mounted_directory_of_root(space: Workspace) -> Iterator[str]:
    data = space.directory / "data"
    data.mkdir(mode=0o700)
    (data / "redis.conf").write_text("shutdown-timeout 8\nfailover-behavior hashslot\n")
    read_only = space.mount("/data/users.acl:ro", "")
    server = space.start(REDIS, "redis.conf", options=(f"--volume={data}:/data", read_only))
    server.wait_for_server()
    assert (_setting(server, "shutdown-timeout"), _setting(server, "failover-behavior")) == ("8", "hashslot")
    server.cli("CONFIG", "SET", "maxmemory", "1000000001")
    server.cli("CONFIG", "REWRITE")
    server.stop()
    assert "maxmemory 1000000001" in (data / "redis.conf").read_text()
    assert (data / "dump.rdb").stat().st_uid == 999
    yield "the user's file overrides the defaults, and CONFIG REWRITE writes it"


def cluster_made_by_redis_cli(space: Workspace) -> Iterator[str]:
    network, names = f"--network={space.network()}", ("one", "two", "three")
    late = 'sleep 3 && exec redis-server --cluster-enabled yes --appendonly yes --cluster-announce-ip "$0"'
    nodes = [space.start(REDIS, "sh", "-c", late, name, options=(network, f"--network-alias={name}")) for name in names]
    addresses = [f"{name}:6379" for name in names]
    space.run(REDIS, "redis-cli", "--cluster", "create", *addresses, "--cluster-yes", options=(network,))
    for key in "abc":
        eventually(lambda key=key: nodes[0].cli("-c", "SET", key, "1") == "OK")  # type: ignore[misc]
    assert [node.cli("DBSIZE") for node in nodes] == ["1"] * 3
    yield "redis-cli --cluster create waits for nodes that start late, and announce their services' names"


def sentinels_with_one_mounted_file(space: Workspace) -> Iterator[str]:
    network = f"--network={space.network()}"
    master = space.start(REDIS, options=(network,))
    replica = space.start(REDIS, "--replicaof", master.ip(), "6379", options=(network,))
    eventually(lambda: "connected" in replica.cli("ROLE").split())
    file = space.mount("/etc/sentinel.conf", _SENTINEL.format(master.ip()))
    sentinels = [space.start(REDIS, "redis-sentinel", "/etc/sentinel.conf", options=(network, file)) for _ in range(3)]
    for sentinel in sentinels:
        eventually(lambda one=sentinel: "slaves=1,sentinels=3" in one.cli("-p", "26379", "INFO"))  # type: ignore[misc]
    docker("kill", master.name)
    eventually(lambda: replica.ip() in sentinels[0].cli("-p", "26379", "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "main"))
    assert replica.cli("SET", "order:17", "paid") == "OK"
    yield "three Sentinels fail over"


def contents_of_the_images(space: Workspace) -> Iterator[str]:
    for image in IMAGES.values():
        script = "redis-cli --version && . /etc/os-release && echo $VERSION_ID && id -u"
        found = space.run(image, "-c", script, options=("--entrypoint=sh",)).split()
        assert found[1].startswith("7.0.") and found[2:] == ["12", "0" if image == REDIS else "999"], found
        steps = docker("history", "--no-trunc", "--format={{.CreatedBy}}", f"{image}:{space.tag}")
        assert "wheel" not in steps and ".whl" not in steps, steps
        (details,) = json.loads(docker("image", "inspect", f"{image}:{space.tag}"))
        yield f"{image}: {details['Size'] / 1e6:.0f} MB, with redis-cli {found[1]}"


def health_check_on_any_port(space: Workspace) -> Iterator[str]:
    def has_status(status: str) -> bool:
        return bool(node.inspect()["State"]["Health"]["Status"] == status)

    options = ("--health-interval=1s", "--health-timeout=3s", "--health-retries=1")
    node = space.start(NODE, "--port", "7123", "--bind", "127.0.0.9", "--requirepass", "secret", options=options)
    eventually(lambda: has_status("healthy"))
    docker("kill", "--signal=STOP", node.name)
    eventually(lambda: has_status("unhealthy"))
    docker("kill", "--signal=CONT", node.name)
    eventually(lambda: has_status("healthy"))
    yield "the engine reports a stopped process as unhealthy"
    space.clear()
    yield _cost_of_the_health_check(space)


def _cost_of_the_health_check(space: Workspace) -> str:
    """Compare the node's CPU time with that of its whole container, in which the engine also starts each check."""

    def used_ms() -> tuple[float, float]:
        container, process = node.execute("sh", "-c", _CPU_NANOSECONDS).split()
        return int(container) / 1e6, int(process) / 1e6

    (details,) = json.loads(docker("image", "inspect", f"{NODE}:{space.tag}"))
    node = space.start(NODE, options=("--no-healthcheck",))
    node.wait_for_server()
    before, began = used_ms(), time.monotonic()
    for _ in range(_CHECK_COUNT):
        node.execute(*details["Config"]["Healthcheck"]["Test"][1:])
        time.sleep(1)  # The node is idle for most of the measurement.
    container_ms, node_ms = (after - earlier for after, earlier in zip(used_ms(), before, strict=True))
    check_ms = (container_ms - node_ms) / _CHECK_COUNT
    return f"a check costs {check_ms:.0f} ms, the idle node {30 * node_ms / (time.monotonic() - began):.0f} ms in 30 s"
