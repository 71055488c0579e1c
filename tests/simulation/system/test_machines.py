"""The simulated machine, as programs see it through the node's edge."""

from __future__ import annotations

import errno
import inspect
import os
import signal
import socket
import threading
from collections.abc import Callable, Iterator
from random import Random

import pytest
import trio

from cluster.base import clock
from cluster.base.files.atomic_files import Replacement, sync_directory
from cluster.base.machine import MACHINE
from cluster.base.machine.files import FileSystem
from cluster.base.machine.loop import Loop
from cluster.base.machine.network import Network as RealNetwork
from cluster.base.machine.process import Process
from cluster.gossip.transport.connecting import open_connection
from cluster.gossip.transport.sockets import listen_on
from cluster.simulation.system.files import SimulatedFiles
from cluster.simulation.system.host import Host
from cluster.simulation.system.loop import SimulatedLoop
from cluster.simulation.system.network import Network
from cluster.simulation.system.process import SimulatedProcess
from cluster.simulation.system.scheduler import Scheduler
from cluster.simulation.system.sockets import SimulatedNetwork


@pytest.fixture
def network() -> Iterator[Network]:
    network = Network(Scheduler(), Random(1))
    yield network
    for host in network.hosts.values():
        host.kill()


@pytest.fixture
def host(network: Network) -> Host:
    return Host(network, "one", "10.0.0.1")


def run(host: Host, program: Callable[[], object], duration_ms: int = 0) -> None:
    def main() -> int:
        program()
        return 0

    host.run(main)
    wait(host, duration_ms)


def wait(host: Host, duration_ms: int) -> None:
    host.scheduler.run_until(host.scheduler.now_ms + duration_ms)


def append(data: bytes, *, syncs: bool = False) -> None:
    descriptor = MACHINE.files.open("/log", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    MACHINE.files.write(descriptor, data)
    if syncs:
        MACHINE.files.fsync(descriptor)


@pytest.mark.parametrize(
    ("real", "simulated", "shared"),
    [
        (FileSystem, SimulatedFiles, {"abspath", "exists", "isdir", "isfile", "pin_working_directory"}),
        (RealNetwork, SimulatedNetwork, {"receive", "send"}),  # Set for each process.
        (Process, SimulatedProcess, {"new_random"}),
        (Loop, SimulatedLoop, set()),
    ],
)
def test_no_call_of_the_edge_reaches_the_real_system(real: type, simulated: type, shared: set[str]) -> None:
    calls = {name for name, _ in inspect.getmembers(real, callable) if not name.startswith("_")}
    assert calls - vars(simulated).keys() == shared


# -- the disk ---------------------------------------------------------------------------------------------


def test_a_power_cut_keeps_what_was_synced_and_any_first_part_of_the_rest(host: Host) -> None:
    kept = set()
    for _ in range(40):
        host.disk.write("/log", b"")
        run(host, lambda: (append(b"ab", syncs=True), append(b"cd")))
        host.cut_power()
        kept.add(host.disk.read("/log"))
    assert kept == {b"ab", b"abc", b"abcd"}


@pytest.mark.parametrize(("syncs_directory", "kept"), [(False, None), (True, b"ab")])
def test_a_new_name_needs_a_sync_of_its_directory(host: Host, syncs_directory: bool, kept: bytes | None) -> None:
    run(host, lambda: (append(b"ab", syncs=True), syncs_directory and sync_directory("/")))
    host.disk.lose_power()
    assert host.disk.read("/log") == kept


def test_a_full_disk_takes_a_part_and_a_failing_one_nothing(host: Host) -> None:
    def program() -> None:
        append(b"abcd")
        with pytest.raises(OSError, match=os.strerror(errno.ENOSPC)):
            append(b"e")
        host.disk.free_bytes, host.disk.is_failing = None, True
        with pytest.raises(OSError, match=os.strerror(errno.EIO)):
            append(b"f")

    host.disk.free_bytes = 3
    run(host, program)
    assert host.disk.read("/log") == b"abc"


def test_a_crash_at_any_call_leaves_the_old_file_or_the_new_one(host: Host) -> None:
    def replace() -> None:
        clock.stand_still(0.001)
        with Replacement("/file", "/temporary") as file:
            file.write(b"new")

    seen = []
    for calls in range(8):
        host.disk.write("/file", b"old")
        run(host, replace)
        host.crash_later(calls, cuts_power=True)
        wait(host, 1)
        seen.append((host.process.exit_code, host.disk.read("/file")))
    assert (seen[0], seen[-1]) == ((-signal.SIGKILL, b"old"), (0, b"new"))
    assert {content for _code, content in seen} == {b"old", b"new"}


# -- processes --------------------------------------------------------------------------------------------


@pytest.mark.parametrize("is_killed", [False, True])
def test_a_child_sees_the_memory_of_its_fork_and_renames_its_file_later(host: Host, is_killed: bool) -> None:
    memory, codes = [b"at the fork"], []

    def save() -> int:
        with Replacement("/file", "/temporary") as file:
            file.write(memory[0])
        return 0

    def program() -> None:
        pid = MACHINE.process.fork(save, (), "child")
        memory[0] = b"later"
        assert not MACHINE.files.exists("/file")
        if is_killed:
            MACHINE.process.kill(pid, signal.SIGUSR1)
        codes.append(MACHINE.process.wait(pid, blocks=True))

    run(host, program, 100)
    assert (codes, host.disk.read("/file")) == (([-signal.SIGUSR1], None) if is_killed else ([0], b"at the fork"))


def test_a_killed_process_has_no_further_effect_and_leaves_no_thread(host: Host) -> None:
    async def main() -> int:
        try:
            with trio.CancelScope(shield=True):
                await MACHINE.loop.in_thread(lambda: clock.stand_still(10), abandon_on_cancel=False)
        finally:
            append(b"cleaned up")
        return 0

    before = set(threading.enumerate())
    run(host, lambda: MACHINE.loop.run(main), 50)
    threads = set(threading.enumerate()) - before
    host.kill()
    for thread in threads:
        thread.join()
    assert len(threads) == 2 and host.disk.read("/log") is None


def test_timers_follow_the_clock_of_the_machine_and_wait_while_the_process_is_stopped(host: Host) -> None:
    ticks_ms = []

    async def main() -> int:
        while True:
            await trio.sleep(1.1)
            ticks_ms.append(host.scheduler.now_ms - host.started_ms)

    host.set_clock_gain(100)
    run(host, lambda: MACHINE.loop.run(main), 1500)
    host.stop()
    wait(host, 3000)
    host.resume()
    wait(host, 1)
    assert ticks_ms == [1000, 4500]


def test_an_exception_of_a_program_ends_the_simulation(host: Host) -> None:
    with pytest.raises(ZeroDivisionError):
        run(host, lambda: 1 // 0)


# -- the network ------------------------------------------------------------------------------------------


def connected(network: Network, server: Host, received: list[bytes | int | None]) -> Host:
    """Return a machine that sends a byte every 100 ms to ``server``, and notes the error that ends that."""

    async def listen() -> int:
        listener = listen_on("*", 7, 1)
        await MACHINE.loop.wait_readable(listener)
        sock = listener.accept()[0]
        while True:
            received.append(sock.recv(100))

    async def send() -> int:
        try:
            sock = await open_connection(server.ip, 7, "")
            while True:
                sock.send(b"x")
                await trio.sleep(0.1)
        except OSError as failure:
            received.append(failure.errno)
        return 0

    client = Host(network, "other", "10.0.0.2")
    run(server, lambda: MACHINE.loop.run(listen))
    run(client, lambda: MACHINE.loop.run(send), 50)
    return client


def test_a_partition_delays_data_and_loses_none(network: Network, host: Host) -> None:
    received: list = []
    client = connected(network, host, received)
    network.cut.add((client.ip, host.ip))
    wait(host, 300)
    assert received == [b"x"]
    network.cut.clear()
    wait(host, 45)
    wait(host, 45)
    assert b"".join(received) == b"xxxxx"


def test_a_killed_peer_resets_its_connections_and_one_without_power_is_unresponsive(
    network: Network, host: Host
) -> None:
    received: list = []
    connected(network, host, received)
    host.cut_power()
    wait(host, 1000)
    assert received == [b"x"]
    run(host, lambda: None, 300)
    assert received == [b"x", errno.ECONNRESET]


def test_a_port_without_a_listener_refuses(network: Network, host: Host) -> None:
    def program() -> None:
        with pytest.raises(ConnectionRefusedError):
            MACHINE.network.socket(socket.AF_INET).connect(("10.0.0.2", 7))

    Host(network, "other", "10.0.0.2")
    run(host, program, 50)
    assert (host.is_running, host.process.exit_code) == (False, 0)
