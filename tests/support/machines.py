"""Machines that can be unplugged: network namespaces on one bridge.

    with Network() as network, OurNode().put_on(machine := network.add_machine()):
        network.unplug(machine)

The namespaces have no names and no link to the real network, so they end with their last process. Only threads and
child processes enter them. The caller needs `ip`, `nsenter`, and root or a user namespace.
"""

from __future__ import annotations

import ctypes
import os
import shutil
import subprocess
import sys
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final, Self, TypeVar

T = TypeVar("T")

_CLONE_NEWNET: Final = 0x40000000
_PACKAGES: Final = {"ip": "iproute2", "nsenter": "util-linux", "nft": "nftables"}


def machines_missing(*, loses_packets: bool = False) -> str | None:
    """Return the reason why this process cannot make machines, or None if it can."""
    if sys.platform != "linux":
        return "network namespaces need Linux"
    for program, package in _PACKAGES.items():
        if _find(program) is None and (loses_packets or program != "nft"):
            return f"the program {program} is missing: install Debian's {package}"
    try:
        with Network() as network:
            network.add_machine()
    except OSError as error:
        return f"network namespaces need root, or `unshare --map-current-user --keep-caps`: {error}"
    return None


def _find(program: str) -> str | None:
    return shutil.which(program, path=os.pathsep.join([*os.get_exec_path(), "/usr/sbin", "/sbin"]))


def _in_new_thread(work: Callable[[], T]) -> T:
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(work).result()


def _call_libc(name: str, *arguments: int) -> None:
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments):
        raise OSError(ctypes.get_errno(), f"{name}: {os.strerror(ctypes.get_errno())}")


def _new_namespace() -> int:
    _call_libc("unshare", _CLONE_NEWNET)
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY)


class Machine:
    """A network namespace. A socket stays on the machine on which it was made, whichever thread uses it."""

    def __init__(self, number: int) -> None:
        self.ip = f"10.0.0.{number}"
        self.cable = f"cable{number}"
        self._descriptor = _in_new_thread(_new_namespace)
        self.path = f"/proc/{os.getpid()}/fd/{self._descriptor}"

    def call(self, work: Callable[[], T]) -> T:
        """Run a function on this machine, and return its result."""
        return _in_new_thread(lambda: self._enter_and(work))

    def start_thread(self, work: Callable[[], object]) -> threading.Thread:
        """Start a thread on this machine."""
        thread = threading.Thread(target=self._enter_and, args=(work,), daemon=True)
        thread.start()
        return thread

    def _enter_and(self, work: Callable[[], T]) -> T:
        _call_libc("setns", self._descriptor, _CLONE_NEWNET)
        return work()

    def command(self, words: Sequence[str]) -> list[str]:
        """Return the command line that runs a program on this machine."""
        return ["nsenter", f"--net={self.path}", *words]

    def configure(self, *lines: str) -> None:
        """Run commands of `ip`. Raises OSError."""
        self._feed(["ip", "-batch", "-"], "\n".join(lines))

    def drop(self, match: str) -> None:
        """Drop the arriving packets that match an expression of nft. An empty expression ends the losses."""
        rule = f"{match} drop;" if match else ""
        chain = f"chain arriving {{ type filter hook input priority 0; {rule} }}"
        self._feed(["nft", "-f", "-"], f"flush ruleset\ntable ip losses {{ {chain}; }}")

    def _feed(self, words: list[str], text: str) -> None:
        command = [_find(words[0]) or words[0], *words[1:]]
        done = self.call(
            lambda: subprocess.run(command, input=f"{text}\n", capture_output=True, text=True, check=False)
        )
        if done.returncode:
            raise OSError(f"{words[0]} has failed: {done.stderr.strip()}")

    def close(self) -> None:
        os.close(self._descriptor)


class Network:
    """A switch and its machines."""

    def __init__(self) -> None:
        self.machines: list[Machine] = []
        self._switch = Machine(0)

    def __enter__(self) -> Self:
        try:
            self._switch.configure("link add switch up type bridge")
        except OSError:
            self._switch.close()
            raise
        return self

    def __exit__(self, *_error: object) -> None:
        for machine in (*self.machines, self._switch):
            machine.close()

    def add_machine(self) -> Machine:
        """Make a machine, and plug it in."""
        machine = Machine(len(self.machines) + 1)
        self.machines.append(machine)
        self._switch.configure(
            f"link add {machine.cable} up master switch type veth peer name eth0 netns {machine.path}"
        )
        machine.configure("link set lo up", f"address add {machine.ip}/24 dev eth0", "link set eth0 up")
        return machine

    def unplug(self, *machines: Machine) -> None:
        """Pass no packet from or to these machines. Their kernels see no change of the link."""
        self._switch.configure(*(f"link set {machine.cable} nomaster" for machine in machines))

    def plug(self, *machines: Machine) -> None:
        self._switch.configure(*(f"link set {machine.cable} master switch" for machine in machines))
