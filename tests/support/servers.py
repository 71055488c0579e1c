"""Servers for tests: `RealRedis` (Debian's redis-server) and `OurNode` (this package), with the same methods.

    with OurNode(cluster=True, cluster_node_timeout=2000) as node, RealRedis(appendonly="yes") as real:
        node.call("PING")

Keyword arguments are redis.conf directives with underscores for dashes. A list repeats the directive. Each server has a
reserved port and a temporary directory. The end of the block ends the server, even if it is paused, and deletes the
directory. The server starts when the block begins, or with `start`. Before that, a test can write files into
`directory`. With `tls=shared_certificates()` all its connections are encrypted. Units: seconds.
"""

from __future__ import annotations

import contextlib
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, ClassVar, Literal, Self

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.support import processes, real_servers
from tests.support.ports import BUS_PORT_OFFSET, PortLease, lease_port
from tests.support.processes import BUILD_VARIABLE
from tests.support.real_servers import Product, require_real_redis
from tests.support.waiting import PATIENCE, eventually
from tests.support.wire import Argument, RawConnection, ReplyError

if TYPE_CHECKING:
    from tests.support.certificates import Certificates
    from tests.support.machines import Machine

Directive = str | int | Sequence[str]
Kind = Literal["ours", "real", "redis-8.0", "valkey-9.1", "redis-8.8"]
NEWER_KINDS: tuple[Kind, ...] = ("redis-8.0", "valkey-9.1")
"""The kinds after Redis 7.0 of which Hashslot has a compatibility mode."""

REPOSITORY = Path(__file__).resolve().parents[2]
_NODE_PROGRAM = [sys.executable, "-m", "cluster.node"]
COLOURS = re.compile(r"\x1b\[[0-9;]*m")
START_TIMEOUT = PATIENCE
PORT_ATTEMPTS = 3

COMMON: Mapping[str, Directive] = {
    "bind": "127.0.0.1",
    "save": '""',
    "enable-debug-command": "local",
    "repl-diskless-sync-delay": 0,
}

real_servers.put_on_path()  # Tests and benchmarks call redis-cli and others by bare name.


class StartFailure(AssertionError):
    """The error for a server that does not start. Its text has the server's log."""


class Server:
    """A server process with its directory and port."""

    kind: ClassVar[Kind]
    keeps_conf = False
    """True if redis.conf is written only before the first start, so that the server's own changes stay."""

    def __init__(
        self,
        *,
        cluster: bool = False,
        arguments: Sequence[str] = (),
        tls: Certificates | None = None,
        password: str = "",
        **directives: Any,
    ) -> None:
        """``password`` sets requirepass and masterauth, and `raw` and `call` log in with it."""
        self.cluster = cluster
        self.password = password
        if password:
            directives = {"requirepass": password, "masterauth": password, **directives}
        self.tls = tls
        self.arguments = list(arguments)  # Command-line words after the configuration file.
        self.directives: dict[str, Directive] = dict(COMMON)
        if cluster:
            self.directives |= {
                "cluster-enabled": "yes",
                "cluster-config-file": "nodes.conf",
                "cluster-node-timeout": 2000,
            }
        if tls is not None:
            directives = {**tls.directives(), "tls-replication": "yes", **directives}
            if cluster:
                directives = {"tls-cluster": "yes", **directives}
        self.directives |= {name.replace("_", "-"): value for name, value in directives.items()}
        self._temporary = tempfile.TemporaryDirectory(prefix=f"hashslot-{self.kind}-")
        self.directory = Path(self._temporary.name)
        self._lease: PortLease | None = None
        self._process: processes.Process | None = None
        self._paused = False
        self._machine: Machine | None = None

    def put_on(self, machine: Machine) -> Self:
        """Let the server run on a machine of machines.py. `raw` and `call` reach it even while that is unplugged."""
        self._machine = machine
        self.directives |= {"bind": f"{machine.ip} 127.0.0.1", "protected-mode": "no"}
        return self

    def command(self, conf: Path) -> list[str]:
        """Return the command line that starts this kind of server with the configuration file `conf`."""
        raise NotImplementedError  # pragma: no cover - every kind has its own

    # --- start and end ------------------------------------------------------------------------------------------------

    def start(self, *, wait: bool = True, timeout: float = START_TIMEOUT) -> Self:
        """Start the process. With `wait`, return when it answers PING, with another reply than -LOADING."""
        assert not self.running, "already running"
        for attempt in range(PORT_ATTEMPTS):
            if self._lease is None:
                self._lease = lease_port()
            self.launch()
            if not wait:
                return self
            try:
                self.wait_ready(timeout)
                return self
            except StartFailure as failure:
                first_start = self.log_text().count("Address already in use") and attempt < PORT_ATTEMPTS - 1
                if not first_start:
                    raise failure from None
                # Another program has taken the port after it was reserved and before the server could bind it.
                self.release_port()
        raise AssertionError("unreachable")

    def launch(self) -> None:
        """Write the configuration file and start the process, without waiting."""
        command, log = self.command(self.write_conf()), self.directory / "log.txt"
        command = self._machine.command(command) if self._machine else self._launched(command)
        self._process = processes.spawn(command, cwd=self.directory, log=log, env=self.environment())
        self._paused = False

    def _launched(self, command: list[str]) -> list[str]:
        """Return the command line for `processes.spawn`."""
        return command

    def environment(self) -> dict[str, str]:
        return dict(os.environ)

    def wait_ready(self, timeout: float = START_TIMEOUT) -> None:
        """Wait until the server answers PING. Raises `StartFailure` if the process ends or the time is up."""
        deadline = time.monotonic() + timeout
        while time.monotonic() < deadline:
            if not self.running:
                raise StartFailure(f"{self} ended with status {self.returncode}:\n{self.log_text()}")
            with contextlib.suppress(OSError), self.raw(timeout=2.0) as connection:
                answer = connection.ask("PING")
                if not (isinstance(answer, ReplyError) and str(answer).startswith("LOADING")):
                    return
            time.sleep(0.01)
        raise StartFailure(f"{self} did not answer PING within {timeout} s:\n{self.log_text()}")

    def stop(self, grace: float = PATIENCE) -> int:
        """Shut down by SIGTERM and return the exit status. Keep directory and port."""
        status = processes.end(self._process, grace=grace) if self._process else 0
        self._paused = False
        return status

    def kill9(self) -> None:
        """Kill the server by SIGKILL, so that it cannot save."""
        assert self._process is not None
        processes.kill(self._process)
        self._paused = False

    def pause(self) -> None:
        """Stop the process by SIGSTOP. The kernel still accepts connections, but nothing answers."""
        self.signal(signal.SIGSTOP)
        self._paused = True
        eventually(lambda: processes.state_of(self.pid) == "T", message=f"{self} to be stopped")

    def resume(self) -> None:
        self.signal(signal.SIGCONT)
        self._paused = False

    def signal(self, number: int) -> None:
        assert self._process is not None
        self._process.send_signal(number)

    def restart(self, *, wait: bool = True) -> Self:
        """Start the server again with the same directory and port. End the process first if it is running."""
        if self.running:
            self.stop()
        return self.start(wait=wait)

    def close(self) -> None:
        """End the process in any state, release the port and delete the directory."""
        if self._process is not None:
            if self._paused:
                processes.kill(self._process)
            else:
                processes.end(self._process, grace=5.0)
        self.release_port()
        self._temporary.cleanup()

    def release_port(self) -> None:
        if self._lease is not None:
            self._lease.release()
            self._lease = None

    def __enter__(self) -> Self:
        try:
            return self if self.running else self.start()
        except BaseException:
            self.close()
            raise

    def __exit__(
        self, kind: type[BaseException] | None, value: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    # --- properties ---------------------------------------------------------------------------------------------------

    @property
    def port(self) -> int:
        if self._lease is None:
            self._lease = lease_port()
        return self._lease.port

    @property
    def bus_port(self) -> int:
        return self.port + BUS_PORT_OFFSET

    @property
    def address(self) -> str:
        return f"{self._machine.ip if self._machine else '127.0.0.1'}:{self.port}"

    @property
    def pid(self) -> int:
        assert self._process is not None, "not started"
        return self._process.pid

    @property
    def running(self) -> bool:
        return self._process is not None and self._process.poll() is None

    @property
    def paused(self) -> bool:
        return self._paused

    @property
    def returncode(self) -> int | None:
        return self._process.poll() if self._process else None

    def wait_exit(self, timeout: float = PATIENCE) -> int:
        """Wait until the process ends by itself. Return its exit status."""
        assert self._process is not None
        return self._process.wait(timeout)

    def log_text(self) -> str:
        """Return the complete output of the server, from all its starts."""
        path = self.directory / "log.txt"
        return path.read_text(errors="replace") if path.exists() else ""

    def resident_bytes(self) -> int:
        """Return the resident memory of the process."""
        return processes.resident_bytes(self.pid)

    def __repr__(self) -> str:
        return f"<{type(self).__name__} :{self._lease.port if self._lease else '?'}>"

    # --- commands -----------------------------------------------------------------------------------------------------

    def raw(self, *, timeout: float = PATIENCE) -> RawConnection:
        """Open a connection on which the test controls every byte."""
        context = self.tls.client_context() if self.tls else None
        connect = partial(RawConnection, self.port, timeout=timeout, tls=context, password=self.password)
        return self._machine.call(connect) if self._machine else connect()

    def call(self, *arguments: Argument) -> Any:
        """Send one command on a new connection and return its reply. Raises `ReplyError` for an error reply.

        WAIT and WAITAOF are refused, because they cover only the writes of their own connection.
        """
        if arguments[0] in ("WAIT", "WAITAOF"):
            raise ValueError(f"{arguments[0]} waits for no write on a new connection: use `raw` or `in_sync`")
        with self.raw() as connection:
            return connection.call(*arguments)

    def client(self, **options: Any) -> redis.Redis:
        """Return a redis-py client with bytes in and out, RESP2, one connection and no retries."""
        settings: dict[str, Any] = {
            "protocol": 2,
            "socket_timeout": PATIENCE,
            "retry": Retry(NoBackoff(), 0),
            "single_connection_client": True,
            **options,
        }
        if self.tls is not None:
            settings |= self.tls.for_redis_py()
        return redis.Redis(host="127.0.0.1", port=self.port, **settings)

    def info(self, section: str = "default") -> dict[str, str]:
        """Return INFO as a dictionary of strings."""
        return parse_info(self.call("INFO", section))

    def cluster_info(self) -> dict[str, str]:
        return parse_info(self.call("CLUSTER", "INFO"))

    def write_conf(self) -> Path:
        """Write redis.conf into the directory and return its path."""
        conf = self.directory / "redis.conf"
        if self.keeps_conf and conf.exists():
            return conf
        lines = ["port 0", f"tls-port {self.port}"] if self.tls else [f"port {self.port}"]
        lines.append(f"dir {self.directory}")
        for name, value in self.directives.items():
            values = [value] if isinstance(value, (str, int)) else value
            lines.extend(f"{name} {one}" for one in values)
        conf.write_text("\n".join(lines) + "\n")
        return conf


class RealRedis(Server):
    """The redis-server 7.0 of Debian. Without it, the test is skipped, or fails under CI=true."""

    kind = "real"

    def __init__(self, **options: Any) -> None:
        require_real_redis()
        super().__init__(**options)

    def command(self, conf: Path) -> list[str]:
        return ["redis-server", str(conf), *self.arguments]


class _NewerServer(Server):
    """A real server after 7.0. Without it, the test is skipped, or fails under CI=true."""

    product: ClassVar[Product]

    def __init__(self, **options: Any) -> None:
        real_servers.require(self.product)
        super().__init__(**options)

    def command(self, conf: Path) -> list[str]:
        return [real_servers.program(self.product, self.product.server), str(conf), *self.arguments]

    def environment(self) -> dict[str, str]:
        return {**os.environ, "LC_ALL": "C"}  # They end if their own C library cannot load the machine's locale.


class RealRedis8(_NewerServer):
    kind = "redis-8.0"
    product = real_servers.REDIS_8_0


class RealValkey9(_NewerServer):
    kind = "valkey-9.1"
    product = real_servers.VALKEY_9_1


class RealRedis88(_NewerServer):
    kind = "redis-8.8"
    product = real_servers.REDIS_8_8


def package_path() -> str:
    """Return a PYTHONPATH with which a process in any directory finds the package, even if that is not installed."""
    package = str(Path(os.environ.get(BUILD_VARIABLE, REPOSITORY)).resolve())
    path = os.environ.get("PYTHONPATH", "")
    return f"{package}{os.pathsep}{path}" if path else package


class OurNode(Server):
    """A node of this package, run by the tests' interpreter. BUILD_VARIABLE selects another build."""

    kind = "ours"
    is_forked: ClassVar[bool] = False
    """True if nodes are forked from a process that has imported the server. conftest.py sets it for each test."""
    program: Sequence[str] = _NODE_PROGRAM
    """The program of the next start. Set it to let another server continue with this node's files and port."""

    def command(self, conf: Path) -> list[str]:
        return [*self.program, str(conf), *self.arguments]

    def _launched(self, command: list[str]) -> list[str]:
        program, words = command[: len(_NODE_PROGRAM)], command[len(_NODE_PROGRAM) :]
        # A new program reads variables such as LD_PRELOAD and PYTHONPATH at its start, and a fork does not.
        if self.is_forked and program == _NODE_PROGRAM and self.environment() == OurNode.environment(self):
            return [processes.FORKED_NODE, *words]
        return command

    def environment(self) -> dict[str, str]:
        return {**os.environ, "PYTHONPATH": package_path()}


KINDS: Mapping[Kind, type[Server]] = {
    server.kind: server for server in (OurNode, RealRedis, RealRedis8, RealValkey9, RealRedis88)
}


def make_server(kind: Kind, *, cluster: bool = False, **directives: Any) -> Server:
    """Create a server of a kind, without starting it."""
    return KINDS[kind](cluster=cluster, **directives)


def parse_info(text: bytes | str) -> dict[str, str]:
    """Return `field:value` lines as a dictionary, without headings and blank lines."""
    decoded = text.decode() if isinstance(text, bytes) else text
    return dict(line.split(":", 1) for line in decoded.splitlines() if ":" in line and not line.startswith("#"))


def redis_cli(
    port: int, *arguments: str, options: Sequence[str] = (), stdin: str = "", timeout: float = 200.0
) -> subprocess.CompletedProcess[str]:
    """Run Debian's redis-cli for a port. Return its exit status and output."""
    require_real_redis()
    done = subprocess.run(
        ["redis-cli", "-p", str(port), *options, *arguments],
        input=stdin,
        capture_output=True,
        text=True,
        timeout=timeout,
        check=False,
    )
    done.stdout = COLOURS.sub("", done.stdout)  # redis-cli --cluster uses colours even on a pipe.
    return done


def hashslot_cli(*arguments: str, stdin: str = "", timeout: float = 200.0) -> subprocess.CompletedProcess[str]:
    """Run this project's CLI as a process. Return its exit status and output."""
    return subprocess.run(
        [sys.executable, str(REPOSITORY / "tools" / "redis_cluster_cli.py"), *arguments],
        input=stdin,
        capture_output=True,
        text=True,
        timeout=timeout,
        check=False,
        cwd=REPOSITORY,
    )


__all__ = [
    "NEWER_KINDS",
    "Kind",
    "OurNode",
    "RawConnection",
    "RealRedis",
    "ReplyError",
    "Server",
    "StartFailure",
    "eventually",
    "hashslot_cli",
    "make_server",
    "parse_info",
    "redis_cli",
]
