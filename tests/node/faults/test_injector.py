"""DEBUG FAULT on a server without a network: what it refuses, and what it leaves behind."""

from __future__ import annotations

from itertools import permutations
from pathlib import Path

import pytest

from cluster.base.errors import READONLY
from cluster.node.faults.command_record import FILE_NAME
from tests.support.sessions import HarnessClient, ServerHarness

UNKNOWN = b"-ERR unknown subcommand or wrong number of arguments for 'FAULT'. Try DEBUG HELP.\r\n"


@pytest.fixture
def bench_settings() -> dict[str, str]:
    return {"enable_debug_command": "yes"}


@pytest.mark.parametrize(
    "order",
    [
        (b"NOSUCH",),
        (b"DELAY",),
        (b"DELAY", b"soon"),
        (b"DELAY", b"1", b"2"),
        (b"DELAY", b"9" * 400),
        (b"CLOCK", b"-1"),
        (b"TIME", b"STOPS"),
        (b"TIME", b"STOPS", b"-1"),
        (b"TIME", b"STOPS", b"9" * 19),
        (b"TIME", b"RUNS", b"-" + b"9" * 14),
        (b"TIME", b"WALKS", b"1"),
        (b"CLOCK", b"9" * 19),
        (b"RECORD",),
        (b"FAIL-NEXT", b"ERR"),
        (b"LOSE-REPLY", b"", b"0", b""),
        (b"SLOW-NEXT", b"soon", b"1", b""),
        (b"REFUSE-PEERS", b"\xff"),
        (b"FAIL", b"a" * 40),  # Not a cluster's node.
    ],
)
def test_an_order_that_makes_no_sense_is_refused(client: HarnessClient, order: tuple[bytes, ...]) -> None:
    assert client.ask(b"DEBUG", b"FAULT", *order) == UNKNOWN


def test_a_healed_server_is_as_fast_as_before(bench: ServerHarness, client: HarnessClient) -> None:
    server = bench.server
    assert client.ask(b"DEBUG", b"FAULT", b"REFUSE-WRITES") == b"+OK\r\n"
    assert client.ask(b"SET", b"k", b"v") == b"-" + READONLY + b"\r\n"
    assert client.ask(b"GET", b"k") == b"$-1\r\n"
    assert not server.conditions.is_ordinary

    assert client.ask(b"DEBUG", b"FAULT", b"HEAL") == b"+OK\r\n"
    assert client.ask(b"SET", b"k", b"v") == b"+OK\r\n"
    assert not server.faults.is_active
    assert server.conditions.is_ordinary


def test_a_server_that_pretends_to_load_still_takes_orders(client: HarnessClient) -> None:
    client.ask(b"DEBUG", b"FAULT", b"LOAD")
    assert client.ask(b"GET", b"k").startswith(b"-LOADING")
    assert client.ask(b"DEBUG", b"FAULT", b"HEAL") == b"+OK\r\n"
    assert client.ask(b"GET", b"k") == b"$-1\r\n"


@pytest.mark.parametrize("is_async", [False, True])
def test_a_real_and_a_pretended_load_do_not_end_each_other(
    bench: ServerHarness, client: HarnessClient, is_async: bool
) -> None:
    loader = bench.server.loader
    for order in permutations(["real", "real", "fault", "fault"]):
        active: set[str] = set()
        for load in order:
            active ^= {load}
            if load == "fault":
                client.ask("DEBUG", "FAULT", "LOAD" if load in active else "HEAL")
            elif load in active:
                loader.begin_loading(100, is_async=is_async)
            else:
                loader.end_loading()
            hides_data = "fault" in active or ("real" in active and not is_async)
            assert client.ask("GET", "k").startswith(b"-LOADING") == hides_data, (order, active)
            assert (b"loading_total_bytes" in client.ask("INFO", "persistence")) == bool(active), (order, active)


@pytest.mark.linux
def test_a_full_disk_ends_only_the_record(
    bench: ServerHarness, client: HarnessClient, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / FILE_NAME).symlink_to("/dev/full")
    assert client.ask(b"DEBUG", b"FAULT", b"RECORD", b"1") == b"+OK\r\n"
    assert not bench.server.conditions.is_ordinary
    assert client.ask(b"SET", b"k", b"v") == b"+OK\r\n"
    assert bench.server.conditions.is_ordinary
