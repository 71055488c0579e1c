"""Three members of etcd on this machine, and a client that speaks just enough gRPC to repeat one Put."""

from __future__ import annotations

import contextlib
import shutil
import socket
import struct
import tempfile
from collections.abc import Iterator
from http.client import HTTPConnection
from pathlib import Path
from typing import Final

from tests.support import processes
from tests.support.ports import lease_port
from tests.support.waiting import PATIENCE, eventually

_PREFACE: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
_FRAME_HEAD: Final = struct.Struct(">3sBBI")
_DATA, _HEADERS, _SETTINGS, _PING, _WINDOW_UPDATE = 0, 1, 4, 6, 8
_END_STREAM = _ACK = 1
_END_HEADERS: Final = 4
_PUT_HEADERS: Final = {
    b":method": b"POST",
    b":scheme": b"http",
    b":path": b"/etcdserverpb.KV/Put",
    b":authority": b"etcd",
    b"content-type": b"application/grpc",
    b"te": b"trailers",
}


def etcd_missing() -> str | None:
    """Return the reason why etcd cannot run, or None if it can."""
    if shutil.which("etcd") is None:
        return "the program etcd is not on PATH: install conda-forge's etcd, or Debian's etcd-server"
    return None


@contextlib.contextmanager
def etcd_leader() -> Iterator[int]:
    """Start three members with default settings, and yield the leader's client port."""
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="hashslot-etcd-")))
        leases = [lease_port() for _ in range(6)]
        for lease in leases:
            stack.callback(lease.release)
        urls = [f"http://127.0.0.1:{lease.port}" for lease in leases]
        for number in range(3):
            options = {
                "name": f"member{number}",
                "initial-cluster": ",".join(f"member{other}={urls[3 + other]}" for other in range(3)),
                **dict.fromkeys(("listen-client-urls", "advertise-client-urls"), urls[number]),
                **dict.fromkeys(("listen-peer-urls", "initial-advertise-peer-urls"), urls[3 + number]),
            }
            command = ["etcd", *(f"--{name}={value}" for name, value in options.items())]
            stack.callback(processes.kill, processes.spawn(command, cwd=directory, log=directory / f"{number}.log"))
        yield eventually(lambda: [each.port for each in leases[:3] if _leads(each.port)], ignore=(OSError,))[0]


def _leads(port: int) -> bool:
    with contextlib.closing(HTTPConnection("127.0.0.1", port, timeout=PATIENCE)) as connection:
        connection.request("GET", "/metrics")
        return b"\netcd_server_is_leader 1" in connection.getresponse().read()


def _frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return _FRAME_HEAD.pack(len(payload).to_bytes(3), kind, flags, stream) + payload


def _sized(text: bytes) -> bytes:
    """Return a string of under 127 bytes, which HPACK and Protocol Buffers encode alike."""
    return bytes([len(text)]) + text


class PutClient:
    """An HTTP/2 connection with one call at a time."""

    def __init__(self, port: int, key: bytes, value: bytes) -> None:
        self.sock = socket.create_connection(("127.0.0.1", port), PATIENCE)
        self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        window = _frame(_WINDOW_UPDATE, 0, 0, (1 << 30).to_bytes(4))
        self.sock.sendall(_PREFACE + _frame(_SETTINGS, 0, 0, b"") + window)
        self.sock.recv(1, socket.MSG_PEEK)  # etcd routes the connection once it has answered the preface.
        self._headers = b"".join(b"\0" + _sized(name) + _sized(text) for name, text in _PUT_HEADERS.items())
        message = b"\x0a" + _sized(key) + b"\x12" + _sized(value)
        self._body = b"\0" + len(message).to_bytes(4) + message
        self._stream, self._input, self._has_response = -1, b"", False

    def send(self) -> None:
        self._stream, self._has_response = self._stream + 2, False
        headers = _frame(_HEADERS, _END_HEADERS, self._stream, self._headers)
        self.sock.sendall(headers + _frame(_DATA, _END_STREAM, self._stream, self._body))

    def receive(self) -> bool:
        """Read what has arrived, and return whether the call has ended."""
        data, has_ended = self.sock.recv(4096), False
        assert data, "etcd has closed the connection"
        self._input += data
        while len(self._input) >= (end := _FRAME_HEAD.size + int.from_bytes(self._input[:3])):
            _, kind, flags, _ = _FRAME_HEAD.unpack_from(self._input)
            payload, self._input = self._input[_FRAME_HEAD.size : end], self._input[end:]
            if kind in (_SETTINGS, _PING) and not flags & _ACK:
                self.sock.sendall(_frame(kind, _ACK, 0, payload if kind == _PING else b""))
            self._has_response |= kind == _DATA
            has_ended |= kind == _HEADERS and bool(flags & _END_STREAM)
        assert self._has_response or not has_ended, "etcd has refused a write"
        return has_ended
