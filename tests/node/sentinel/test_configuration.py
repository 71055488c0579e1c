"""A Sentinel starts from every file that it has written."""

from __future__ import annotations

import contextlib
import random
import socket
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.base.errors import CommandError, ConfigError
from cluster.base.settings import Settings, decode_text, encode_text
from cluster.node.config.live import Config
from cluster.node.monitoring.log import Log
from cluster.node.sentinel import configuration
from cluster.sentinel import directives, info, operations
from cluster.sentinel.effects import LookUp
from cluster.sentinel.engine import SentinelEngine
from cluster.sentinel.state import SentinelState
from tests.support.examples import examples

MY_ID = "sentinel myid " + "a" * 40
MONITOR = "sentinel monitor m 10.0.0.1 6379 2"


@pytest.fixture(autouse=True, scope="module")
def _no_name_resolves() -> Iterator[None]:
    def fail(*_arguments: object, **_options: object) -> None:
        raise socket.gaierror

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(socket, "getaddrinfo", fail)
        yield


def start(path: Path) -> tuple[SentinelEngine, Config]:
    values = Settings()
    config = Config(values, Log(values), sentinel_mode=True)
    config.read(str(path))
    engine = SentinelEngine(SentinelState(), random.Random(0), 0)
    configuration.load(engine, config)
    engine.started(0)
    config.rewriters.append(lambda conf: configuration.write(engine.state, conf))
    return engine, config


def restarted(path: Path, config: Config) -> SentinelState:
    config.write_file()
    return start(path)[0].state


texts = st.one_of(
    st.sampled_from(["m", "", "yes", "no", "0", "1", "9223372036854775807", "a b", "#", "\\", "'", "CONFIG", "İ"]),
    st.binary(max_size=4).map(decode_text),
    st.text(max_size=4).filter(lambda text: not any("\ud800" <= each <= "\udfff" for each in text)),
)
hosts = st.sampled_from(["10.0.0.1", "10.0.0.2", "::1", "one", "ONE", "two", "a 'b", ""])
ports = st.sampled_from([0, 6379])
options = [
    *("down-after-milliseconds", "crash-timeout", "failover-timeout", "parallel-syncs", "auth-pass", "auth-user"),
    *("quorum", "master-reboot-down-after-period"),
]
switches = st.sampled_from(["resolve-hostnames", "announce-hostnames"])
global_options = st.sampled_from(["announce-ip", "announce-port", "sentinel-user", "sentinel-pass"])
steps = st.one_of(
    st.tuples(st.just("monitor"), texts, hosts, ports),
    st.tuples(st.just("set"), st.sampled_from(options), texts),
    st.tuples(st.just("set"), st.just("rename-command"), texts, texts),
    st.tuples(st.just("script"), st.sampled_from(["notification-script", "client-reconfig-script"])),
    st.tuples(st.just("global"), switches, st.sampled_from(["yes", "no"])),
    st.tuples(st.just("global"), global_options, texts),
    st.tuples(st.just("resolved"), st.sampled_from(["one", "ONE", "two"]), st.sampled_from(["10.0.0.1", "10.0.0.2"])),
    st.tuples(st.just("replica"), hosts, ports),
    st.tuples(st.just("hello"), hosts, ports, texts, hosts, st.integers(0, 3)),
)


def perform(engine: SentinelEngine, step: tuple[Any, ...], directory: Path) -> None:
    match step:
        case ("monitor", name, host, port):
            operations.monitor(engine.ctx, name, host, port, 1)
        case ("set", *words):
            operations.set_options(engine.ctx, "m", words)
        case ("script", option):
            script = directory / 'a "script"'
            script.touch(0o700)
            operations.set_options(engine.ctx, "m", [option, str(script)])
            script.unlink()
        case ("global", option, value):
            operations.set_global(engine.ctx, option, value)
        case ("resolved", host, ip):
            engine.resolved(host, ip, 0)
        case ("replica", host, port):
            info.receive(engine.ctx, engine.state.masters["m"], encode_text(f"slave0:ip={host},port={port}"))
        case ("hello", host, port, run_id, master_host, epoch):
            engine.hello_received(f"{host},{port},{run_id},{epoch},m,{master_host},6379,{epoch}", 0)


@pytest.mark.slow
@settings(max_examples=examples(100), deadline=None)
@given(st.booleans(), st.lists(steps, min_size=4, max_size=25))
def test_a_sentinel_starts_from_the_file_that_it_wrote(has_names: bool, story: list[tuple[Any, ...]]) -> None:
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory, "sentinel.conf")
        names = ["sentinel resolve-hostnames yes", "sentinel announce-hostnames yes"] if has_names else []
        path.write_text("\n".join([MONITOR, "sentinel deny-scripts-reconfig no", *names]))
        engine, config = start(path)
        for step in story:
            with contextlib.suppress(CommandError):
                perform(engine, step, Path(directory))

        state = restarted(path, config)

    assert contents(state) == contents(engine.state)


def contents(state: SentinelState) -> set[tuple[str, str]]:
    """Return the directives of a state, except for replicas without a host, which a start leaves out."""
    lines = {(name, value) for name, value, _ in directives.lines(state)}
    return {(name, value) for name, value in lines if not (name == "known-replica" and value.startswith('m "" '))}


def test_a_line_under_its_old_name_is_replaced(tmp_path: Path) -> None:
    path = tmp_path / "sentinel.conf"
    path.write_text(f"{MONITOR}\nsentinel known-slave m 10.0.0.2 6379\n")

    restarted(path, start(path)[1])

    assert path.read_text().count("10.0.0.2") == 1


def test_the_saved_master_counts_and_not_that_of_an_included_file(tmp_path: Path) -> None:
    path, included = tmp_path / "sentinel.conf", tmp_path / "included.conf"
    included.write_text(f"{MONITOR}\nsentinel rename-command m CONFIG SECRET\n")
    path.write_text(f"include {included}\n")
    engine, config = start(path)
    engine.hello_received(f"10.1.0.1,26379,{'b' * 40},1,m,10.0.0.2,6379,1", 0)

    assert restarted(path, config).masters["m"].address.ip == "10.0.0.2"


def test_a_saved_host_name_is_looked_up_also_without_resolve_hostnames(tmp_path: Path) -> None:
    path = tmp_path / "sentinel.conf"
    path.write_text(f'{MY_ID}\nsentinel monitor m one 6379 2\nsentinel known-replica m "" 6379\n')
    engine, _ = start(path)

    assert LookUp("one") in engine.tick(100)
    assert not engine.state.masters["m"].replicas


@pytest.mark.parametrize("host", ["10.0.0.1:26379", "[::1]:26379", "a b", "a,b", "10.0.0.1/24", "fe80::1%a,b"])
def test_an_announced_host_that_cannot_work_is_refused(tmp_path: Path, host: str) -> None:
    path = tmp_path / "sentinel.conf"
    path.write_text(f'sentinel announce-ip "{host}"\n')
    with pytest.raises(ConfigError, match="announce-ip must be"):
        start(path)

    path.write_text(f'{MY_ID}\nsentinel announce-ip "{host}"\n')  # An earlier release has accepted and saved it.
    engine, _ = start(path)
    assert not engine.state.announce_ip
    with pytest.raises(CommandError, match="Invalid value"):
        operations.set_global(engine.ctx, "announce-ip", host)
