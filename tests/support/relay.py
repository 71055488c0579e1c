"""A TCP relay in front of a server, for tests of lost connections. A cut relay is silent, like a pulled cable."""

from __future__ import annotations

import contextlib
import socket
import threading
from types import TracebackType
from typing import Self

from tests.support.ports import PortLease, lease_port

_READ_BYTES = 65536


class Relay:
    """A relay from ``port`` to another port. Tests can cut it."""

    def __init__(self, target_port: int) -> None:
        self._target_port = target_port
        self._lease: PortLease = lease_port()
        self._is_cut = False
        self._sockets: set[socket.socket] = set()
        self._stalled: set[socket.socket] = set()
        self._word = b""
        self._released = threading.Event()
        self.is_holding = False
        self._listener = socket.create_server(("127.0.0.1", self.port))
        threading.Thread(target=self._accept, daemon=True).start()

    @property
    def port(self) -> int:
        return self._lease.port

    def cut(self) -> None:
        """Stop passing data. Connections stay open and new ones are accepted, but get no answers."""
        self._is_cut = True

    def stall(self) -> None:
        """Stop passing data on the present connections, which stay open. New ones work."""
        self._stalled = self._sockets.copy()

    def hold_at(self, word: bytes) -> None:
        """Keep back the next piece of data that contains ``word``, and all behind it, until :meth:`release`."""
        self._word, self._released = word, threading.Event()

    def release(self) -> None:
        """Pass the data that :meth:`hold_at` has kept back."""
        self._word, self.is_holding = b"", False
        self._released.set()

    def release_until(self, word: bytes) -> None:
        """Pass the data that was kept back, and hold at the next word."""
        released, self.is_holding = self._released, False
        self.hold_at(word)
        released.set()

    def repair(self) -> None:
        """Pass data again, on new connections. Close the old ones."""
        self.stall()  # An old connection has lost data, so it must pass nothing before it is closed.
        self._is_cut = False
        self._close_all()

    def _close_all(self) -> None:
        for sock in tuple(self._sockets):
            with contextlib.suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)

    def _accept(self) -> None:
        while True:
            try:
                client, _ = self._listener.accept()
            except OSError:
                return
            threading.Thread(target=self._serve, args=(client,), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        self._sockets.add(client)
        try:
            if self._is_cut:
                self._swallow(client)
                return
            with socket.create_connection(("127.0.0.1", self._target_port), timeout=10) as server:
                server.settimeout(None)
                self._sockets.add(server)
                back = threading.Thread(target=self._pass_on, args=(server, client), daemon=True)
                back.start()
                self._pass_on(client, server)
                back.join()
                self._sockets.discard(server)
        except OSError:
            pass
        finally:
            self._sockets.discard(client)
            client.close()

    @staticmethod
    def _swallow(client: socket.socket) -> None:
        while client.recv(_READ_BYTES):
            pass

    def _pass_on(self, source: socket.socket, target: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(_READ_BYTES):
                if self._word and self._word in data:
                    released, self._word = self._released, b""
                    self.is_holding = True
                    released.wait()
                if not self._is_cut and source not in self._stalled:
                    target.sendall(data)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Close the relay and all its connections."""
        with contextlib.suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        self._close_all()
        self.release()
        self._lease.release()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, value: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()
