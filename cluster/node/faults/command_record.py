"""The record of DEBUG FAULT RECORD: a file with the requests of clients, for tests of an application.

A file costs no memory, and a test can read it after it has killed the node. Each entry is an array in RESP: the Unix
time in µs, the client's id, the time at which the round trip began, the database, the keys, and the request.
"""

from __future__ import annotations

import fcntl
import os
import termios
from typing import TYPE_CHECKING, Final

import attrs

from cluster.base import clock
from cluster.base.machine import MACHINE
from cluster.base.resp.encode import array, bulk, integer

if TYPE_CHECKING:
    from cluster.node.clients.connection import Client

FILE_NAME: Final = "commands.record"


@attrs.define
class _RoundTrip:
    """The requests that a client sends without waiting for a reply."""

    began_us: int
    last_request: list[bytes]
    goes_on: bool
    """True if more input had arrived before the reply to the last request."""
    received_bytes: int
    """The client's input until then. A time slice can end in a pipeline, whose rest then needs no further input."""


class CommandRecord:
    """An open record."""

    def __init__(self) -> None:
        files = MACHINE.files
        self._file = files.open_file(files.open(FILE_NAME, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600), "ab")
        self._trips: dict[int, _RoundTrip] = {}
        """The last round trip of each client, by descriptor."""

    def add(self, client: Client, argv: list[bytes], keys: list[bytes] | None) -> None:
        """Take note of a request before it runs. With None for the keys it gets no entry. Raises OSError."""
        trip = self._trips.get(client.fd)
        if trip is not None and trip.last_request is argv:
            return  # The request was postponed.
        now_us = clock.system_unix_us()
        began_us = now_us
        if trip is not None and (trip.goes_on or client.out or trip.received_bytes == client.received_bytes):
            began_us = trip.began_us
        has_input = client.parser.pending or any(fcntl.ioctl(client.fd, termios.FIONREAD, bytes(4)))
        self._trips[client.fd] = _RoundTrip(began_us, argv, has_input, client.received_bytes)
        if keys is not None:
            numbers = map(integer, (now_us, client.id, began_us, client.db.index))
            self._file.write(array([*numbers, array(list(map(bulk, keys))), array(list(map(bulk, argv)))]))
            self._file.flush()

    def close(self) -> None:
        """Close the file. Raises OSError."""
        self._file.close()
