#!/usr/bin/env python3
"""Run one master, two replicas and three Sentinels on this machine, and HAProxy if it is installed.

    sentinel.py start     start the processes that are not running, and wait until they are ready
    sentinel.py status    show the role of each server
    sentinel.py stop      stop all processes and keep their data
    sentinel.py clean     stop all processes and delete their data

The script uses only the standard library, so that it can be read without knowing other packages.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

HERE = Path(__file__).resolve().parent
DATA = HERE / "data"
HOST = "127.0.0.1"
NODES = (7100, 7101, 7102)
SENTINELS = (7110, 7111, 7112)
READ_PORT, WRITE_PORT = 7120, 7121
START_SECONDS = 60.0


class Problem(Exception):
    """An error that ends the script. Its text is shown to the user."""


def ask(port: int, command: str) -> str:
    """Send an inline command and return the reply's text. Raises OSError if the server does not answer."""
    with socket.create_connection((HOST, port), timeout=5) as connection:
        connection.sendall(command.encode() + b"\r\n")
        replies = connection.makefile("rb")
        head = replies.readline().decode().rstrip()
        if head.startswith("$"):
            return replies.read(int(head[1:])).decode()
        return head


def fields(text: str) -> dict[str, str]:
    """Return the name:value lines of INFO."""
    return dict(line.split(":", 1) for line in text.splitlines() if ":" in line)


def conf_of(port: int) -> Path:
    """Return the path of a server's own configuration file."""
    return DATA / str(port) / "redis.conf"


def is_ours(port: int) -> bool:
    """Return whether this script started the server on a port."""
    try:
        return fields(ask(port, "INFO server")).get("config_file") == str(conf_of(port))
    except OSError:
        return False


def has_our_files(port: int) -> bool:
    """Return whether this script made the folder of a port. Its configuration names the files of the templates."""
    conf = conf_of(port)
    lines = conf.read_text(errors="replace").replace('"', "").splitlines() if conf.is_file() else []
    return {"pidfile node.pid", "logfile node.log", f"port {port}"}.issubset(lines)


def is_taken(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0


def wait_until(condition: Callable[[], bool], what: str) -> None:
    deadline = time.monotonic() + START_SECONDS
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except OSError:
            pass  # Not listening yet.
        time.sleep(0.05)
    raise Problem(f"{what}: not within {START_SECONDS:.0f} seconds. The logs are {DATA}/<port>/node.log")


# Starting -------------------------------------------------------------------------------------------------------------


def start() -> None:
    began = time.monotonic()
    missing = [port for port in (*NODES, *SENTINELS) if not is_ours(port)]
    for port in missing:
        if is_taken(port):
            raise Problem(f"port {port} is in use by another program")
        if any(conf_of(port).parent.glob("*")) and not has_our_files(port):
            raise Problem(f"{conf_of(port).parent} was not made by this script, and stays as it is")
    starting = [(port, launch(port)) for port in missing if port in NODES]
    await_daemons(starting)
    # Start the Sentinels last, so that they find the servers at once.
    await_daemons([(port, launch(port)) for port in missing if port in SENTINELS])
    for port in SENTINELS:
        wait_until(lambda port=port: knows_all_instances(port), f"Sentinel {port} knows all servers and Sentinels")
    # A master that was replaced while it was down becomes a replica ten seconds after its start.
    wait_until(replicas_follow_master, "the replicas follow the master")
    has_haproxy = start_haproxy()
    print(f"\nthe master, its replicas and the Sentinels are ready after {time.monotonic() - began:.1f} seconds")
    status()
    print(
        f"""
What to try next:
  redis-cli -p {SENTINELS[0]} sentinel get-master-addr-by-name mymaster
  kill -9 $(cat examples/sentinel/data/{NODES[0]}/node.pid)       then, seconds later: make sentinel-status
  make sentinel                                              starts it again, as a replica
  redis-cli -p {SENTINELS[0]} sentinel failover mymaster coordinated    changes the master without losing a write
  make sentinel-stop"""
    )
    if has_haproxy:
        print(f"  redis-cli -p {WRITE_PORT} set hello world                     HAProxy: always the master")
        print(f"  redis-cli -p {READ_PORT} get hello                           HAProxy: any of the three")
    print("examples/sentinel/README.md walks through all of it.")


def launch(port: int) -> subprocess.Popen[bytes]:
    """Start a server as a daemon, with a copy of the configuration that it may rewrite."""
    conf = conf_of(port)
    if not conf.exists():
        conf.parent.mkdir(parents=True, exist_ok=True)
        is_sentinel = port in SENTINELS
        text = (HERE / ("sentinel.conf" if is_sentinel else "node.conf")).read_text() + f"port {port}\n"
        if port in NODES[1:]:
            text += f"replicaof {HOST} {NODES[0]}\n"
        conf.write_text(text)
    words = ["--sentinel"] if port in SENTINELS else []
    return subprocess.Popen([sys.executable, "-m", "cluster.node", str(conf), *words], cwd=conf.parent)


def await_daemons(starting: list[tuple[int, subprocess.Popen[bytes]]]) -> None:
    for port, process in starting:
        # Only the first process ends here. The daemon keeps running.
        if process.wait() != 0:
            raise Problem(f"the server for port {port} did not start (status {process.returncode})")
    for port, _process in starting:
        wait_until(lambda port=port: ask(port, "PING") == "+PONG", f"{port} answers")
        print(f"{'Sentinel' if port in SENTINELS else 'node'} {port} is up")


def knows_all_instances(port: int) -> bool:
    summary = fields(ask(port, "INFO sentinel"))["master0"]
    return f"status=ok,address={HOST}:" in summary and summary.endswith("slaves=2,sentinels=3")


def replicas_follow_master() -> bool:
    """Return whether there is one master with two replicas in sync."""
    replications = [fields(ask(port, "INFO replication")) for port in NODES]
    links = sorted(replication.get("master_link_status", "master") for replication in replications)
    return links == ["master", "up", "up"]


def start_haproxy() -> bool:
    """Start HAProxy. Return whether it runs; it may not be installed."""
    if is_taken(WRITE_PORT):
        return True
    if shutil.which("haproxy") is None:
        print("HAProxy is not installed: no common port for clients without Sentinel support.")
        return False
    command = ["haproxy", "-D", "-f", str(HERE / "haproxy.cfg"), "-p", str(DATA / "haproxy.pid")]
    if subprocess.run(command, check=False, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL).returncode != 0:
        raise Problem("HAProxy did not start")
    print(f"HAProxy is up: {READ_PORT} for reads, {WRITE_PORT} for the master")
    return True


# Status and stop ------------------------------------------------------------------------------------------------------


def status() -> None:
    """Print the status that each Sentinel reports, and the role that each server reports."""
    for port in SENTINELS:
        try:
            summary = fields(ask(port, "INFO sentinel"))["master0"]
        except OSError:
            summary = "is not running"
        print(f"  Sentinel {port}   {summary}")
    for port in NODES:
        try:
            replication = fields(ask(port, "INFO replication"))
        except OSError:
            print(f"  node {port}       is not running")
            continue
        if replication["role"] == "master":
            print(f"  node {port}       master of {replication['connected_slaves']}")
        else:
            link = replication["master_link_status"]
            print(f"  node {port}       replica of {replication['master_port']}, link {link}")


def stop() -> None:
    stop_haproxy()
    for port in (*SENTINELS, *NODES):  # Sentinels first, or they would start a failover.
        if not is_ours(port):
            continue
        try:
            ask(port, "SHUTDOWN")
        except OSError:
            pass  # The server closes the connection instead of answering.
        wait_until(lambda port=port: not is_taken(port), f"{port} stops")
        print(f"{'Sentinel' if port in SENTINELS else 'node'} {port} stopped")


def command_of(pid: int) -> str:
    """Return the command line of a process. A small Linux may lack ps, and macOS lacks /proc."""
    if sys.platform == "linux":
        return Path(f"/proc/{pid}/cmdline").read_text(errors="replace")
    return subprocess.run(["ps", "-o", "command=", "-p", str(pid)], check=False, capture_output=True, text=True).stdout


def stop_haproxy() -> None:
    pid_file = DATA / "haproxy.pid"
    try:
        pid = int(pid_file.read_text())
        # After a restart of the machine, another process may have this id.
        if "haproxy" in command_of(pid):
            os.kill(pid, signal.SIGTERM)
            print("HAProxy stopped")
        pid_file.unlink()
    except (OSError, ValueError):
        pass  # HAProxy is not running.


def clean() -> None:
    stop()
    for port in filter(has_our_files, (*NODES, *SENTINELS)):
        shutil.rmtree(conf_of(port).parent, ignore_errors=True)
    with contextlib.suppress(OSError):  # It is missing, or has other files.
        DATA.rmdir()


def main() -> int:
    actions = {"start": start, "status": status, "stop": stop, "clean": clean}
    if len(sys.argv) != 2 or sys.argv[1] not in actions:
        print(__doc__.strip(), file=sys.stderr)
        return 2
    try:
        actions[sys.argv[1]]()
    except Problem as problem:
        print(f"sentinel.py: {problem}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
