"""Finds out when a replica has the writes that its master accepted during a full sync.

The link counts as up after the load, but those writes only follow then. If the master crashes first, the replica must
not be elected early (gossip/failure_detection/crashes.py). The stream does not mark their end, so the connection has to
tell: a master with more to send leaves data in the socket, or stops in the middle of a command.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.machine import MACHINE

if TYPE_CHECKING:
    import socket

    from cluster.replication.state import ReplicationState


class CatchUp:
    """Watches the link from the end of a snapshot's load, and sets ``has_caught_up``."""

    def __init__(self, state: ReplicationState, sock: socket.socket) -> None:
        self._state = state
        self._socket = sock
        self._was_master_alive = not MACHINE.network.has_hung_up(sock)

    def note_drained(self) -> None:
        """Note that a read has emptied the socket, and that its commands have run."""
        if self._may_be_complete() and not MACHINE.network.has_hung_up(self._socket):
            self._state.has_caught_up = True

    def note_clean_close(self) -> None:
        """Note that the master has closed the connection without a reset. An idle master gives no other sign.

        After a diskless sync, the master starts the stream when it reads the replica's ACK. It has read it if its
        kernel has confirmed those bytes, because closing a connection with unread data resets it.
        """
        if self._may_be_complete() and not MACHINE.network.has_unconfirmed_bytes(self._socket):
            self._state.has_caught_up = True

    def _may_be_complete(self) -> bool:
        master = self._state.master
        is_open = self._was_master_alive and not self._state.has_caught_up
        return is_open and master is not None and master.applied_offset == master.read_offset
