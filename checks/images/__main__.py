"""The scenarios. Each runs an image's own command and health check as its own user, and connects from outside."""

from __future__ import annotations

import contextlib
import json
import subprocess
import tempfile
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

import redis
import yaml  # type: ignore[import-untyped]

from checks.images import bases
from checks.images.engines import DOCKERFILE, HOSTNAME, IMAGES, TAG, Container, Engine, best_engine
from tests.support.waiting import PATIENCE, eventually

NODE, TEST_CLUSTER, REDIS = (f"{IMAGES[target]}:{TAG}" for target in ("node", "test-cluster", "redis"))
_USER_ID: Final = "999"
_NO_PASSWORD_WARNING: Final = "accept other machines without a password"


def execute(container: Container, *command: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([*container.inside, *command], capture_output=True, text=True, check=False, timeout=PATIENCE)


def is_healthy(container: Container) -> bool:
    return execute(container, *container.health_check).returncode == 0


@contextlib.contextmanager
def running(container: Container) -> Iterator[Path]:
    """Start a container, and provide the file with its output. The block must make it exit with status 0."""
    with (
        tempfile.NamedTemporaryFile() as output,
        subprocess.Popen(container.start, stdin=subprocess.DEVNULL, stdout=output, stderr=output) as process,
    ):
        try:
            eventually(lambda: process.poll() is not None or execute(container, "true").returncode == 0)
            yield Path(output.name)
            assert process.wait(PATIENCE) == 0
        except BaseException:
            print(Path(output.name).read_text())
            process.terminate()
            raise


def connect(container: Container, port: int, password: str | None) -> Any:
    return redis.Redis(container.address(), port, password=password, socket_timeout=PATIENCE, decode_responses=True)


def terminate(container: Container, port: int) -> None:
    """Send SIGTERM to a node, as `docker stop` does."""
    with connect(container, port, "secret") as node:
        pid = node.info()["process_id"]
    execute(container, "sh", "-c", f"kill {pid}")


def node_keeps_its_identity_and_data(engine: Engine) -> None:
    with engine.container(NODE, ["--requirepass", "secret"], {}) as container:
        with running(container):
            eventually(lambda: is_healthy(container))
            with connect(container, 6379, "secret") as node:
                assert node.info()["hashslot_build"] == "compiled"
                identity = node.execute_command("CLUSTER", "MYID")
                node.execute_command("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
                eventually(lambda: node.set("order:17", "paid"), ignore=(redis.ResponseError,))
            assert execute(container, "stat", "--format=%u", "/data/nodes.conf").stdout.strip() == _USER_ID
            terminate(container, 6379)
        with running(container):
            eventually(lambda: is_healthy(container))
            with connect(container, 6379, "secret") as node:
                assert eventually(lambda: node.get("order:17"), ignore=(redis.ResponseError,)) == "paid"
                assert node.execute_command("CLUSTER", "MYID") == identity
            terminate(container, 6379)


def node_is_healthy_on_any_port_unless_it_hangs(engine: Engine) -> None:
    with engine.container(NODE, ["--requirepass", "secret", "--port", "6380"], {}) as container, running(container):
        with connect(container, 6380, "secret") as node:
            pid = eventually(node.info, ignore=(redis.ConnectionError,))["process_id"]
        assert is_healthy(container)
        execute(container, "sh", "-c", f"kill -STOP {pid}")
        assert not is_healthy(container)
        execute(container, "sh", "-c", f"kill -CONT {pid}")
        terminate(container, 6380)


def redis_takes_options_and_clients_without_a_password(engine: Engine) -> None:
    with engine.container(REDIS, ["--port", "6380"], {}) as container, running(container):
        with connect(container, 6380, None) as server:
            eventually(server.save, ignore=(redis.ConnectionError,))
            pid = server.info()["process_id"]
        assert execute(container, "stat", "--format=%u", "/data/dump.rdb").stdout.strip() == _USER_ID
        execute(container, "sh", "-c", f"kill {pid}")


def use_cluster(container: Container, announced: str, password: str | None) -> None:
    """Write a key, read it through two faults, and stop the container."""
    eventually(lambda: is_healthy(container))
    assert execute(container, "id", "-u").stdout.strip() == _USER_ID
    address = container.address()

    def forwarded(endpoint: tuple[str, int]) -> tuple[str, int]:
        assert endpoint[0] == announced, endpoint
        return address, endpoint[1]

    def client(port: int) -> Any:
        return redis.RedisCluster(address, port, password=password, address_remap=forwarded, socket_timeout=PATIENCE)

    with connect(container, 7100, password) as control:
        with client(7000) as cluster:
            assert {node.port for node in cluster.get_nodes()} == set(range(7000, 7006))
            cluster.set("order:17", "paid")
            control.execute_command("HALF-MIGRATE", "order:17")
            assert cluster.get("order:17") == b"paid"
        control.execute_command("HEAL")
        control.execute_command("KILL", "--key", "order:17")
        survivor = json.loads(control.execute_command("STATUS", "--json"))["environment"]["REDIS_URL"]
        with client(urlsplit(survivor).port or 0) as cluster:
            assert cluster.get("order:17") == b"paid"
        control.execute_command("DOWN")


def cluster_serves_the_compose_example(engine: Engine) -> None:
    services = yaml.safe_load(DOCKERFILE.with_name("test-cluster.compose.yaml").read_text())["services"]
    password = urlsplit(services["tests"]["environment"]["REDIS_URL"]).password
    with engine.container(TEST_CLUSTER, [], services[HOSTNAME]["environment"]) as container, running(container) as log:
        eventually(lambda: is_healthy(container))
        for port in (7000, 7100):
            with connect(container, port, None) as stranger, contextlib.suppress(redis.AuthenticationError):
                stranger.ping()
                raise AssertionError(f"port {port} needs no password")
        use_cluster(container, HOSTNAME, password)
        assert _NO_PASSWORD_WARNING not in log.read_text()


def cluster_with_an_empty_password_needs_none_and_warns(engine: Engine) -> None:
    variables = {"HASHSLOT_PASSWORD": "", "HASHSLOT_ANNOUNCE": "127.0.0.1"}
    with engine.container(TEST_CLUSTER, [], variables) as container, running(container) as log:
        eventually(lambda: _NO_PASSWORD_WARNING in log.read_text())
        use_cluster(container, "127.0.0.1", None)


def cluster_does_not_start_without_the_variable(engine: Engine) -> None:
    with engine.container(TEST_CLUSTER, [], {}) as container:
        done = subprocess.run(container.start, capture_output=True, text=True, check=False, timeout=PATIENCE)
    assert done.returncode != 0 and "HASHSLOT_PASSWORD" in done.stderr, done


SCENARIOS: Final = (
    node_keeps_its_identity_and_data,
    node_is_healthy_on_any_port_unless_it_hangs,
    redis_takes_options_and_clients_without_a_password,
    cluster_serves_the_compose_example,
    cluster_with_an_empty_password_needs_none_and_warns,
    cluster_does_not_start_without_the_variable,
)


def main() -> None:
    with best_engine() as engine:
        for target in IMAGES:
            engine.build(target)
        for scenario in SCENARIOS:
            engine.as_client(partial(scenario, engine))
            print(f"passed: {scenario.__name__.replace('_', ' ')}", flush=True)
    print(f"The images passed {len(SCENARIOS)} scenarios with {type(engine).__name__}.")
    if engine.base == bases.STAND_IN:
        print("They are built on stand-ins for the official bases, so they have no version tag. Do not publish them.")


if __name__ == "__main__":
    main()
