"""The argument that all operations share: the console, connections to nodes, and the time.

Operations reach nodes, clocks and the terminal only through the Context. Tests replace these by models.
"""

from __future__ import annotations

import argparse
from collections.abc import Callable

import attrs

from cluster.admin.address import Address
from cluster.admin.connection import Credentials, Link, connect
from cluster.admin.console import Console
from cluster.admin.errors import AdminError
from cluster.clock import monotonic_ms, stand_still


@attrs.define
class Context:
    """The console, credentials, connections and clock for one run of an operation."""

    console: Console
    credentials: Credentials = attrs.field(factory=Credentials)
    open_link: Callable[[Address, Credentials], Link] = connect
    now_ms: Callable[[], int] = monotonic_ms
    sleep_s: Callable[[float], None] = stand_still
    _links: list[Link] = attrs.field(factory=list)

    def connect(self, address: Address) -> Link:
        """Connect to a node and log in. ``close`` closes the connection."""
        link = self.open_link(address, self.credentials)
        self._links.append(link)
        return link

    def close(self) -> None:
        """Close all connections."""
        for link in self._links:
            link.close()
        self._links.clear()

    def run(self, operation: Callable[[Context, argparse.Namespace], bool], arguments: argparse.Namespace) -> int:
        """Run a command's function, report its failure, and close all connections. Return the exit status."""
        console, is_ok, failure = self.console, False, None
        try:
            is_ok = operation(self, arguments) and not console.has_left_out
        except AdminError as error:
            from cluster.admin.passwords import without_logins  # noqa: PLC0415 - Only a failure needs it.

            text = without_logins(str(error))
            console.error(text)
            if error.hint:
                console.complain(console.suggestion(error.hint))
            failure = text.removeprefix("[ERR] ").removeprefix("*** ")
        except (KeyboardInterrupt, OSError) as error:
            failure = str(error) or "Interrupted."
            raise
        finally:
            self.close()
            console.finish(is_ok, failure)
        return 0 if is_ok else 1

    def wait_until(
        self,
        condition: Callable[[], bool],
        timeout_ms: int,
        poll_ms: int,
        on_wait: Callable[[int], None] = lambda _waited_ms: None,
    ) -> bool:
        """Poll until ``condition`` is true. Return False if it was not within ``timeout_ms``.

        ``on_wait`` is called after every failed poll, with the milliseconds waited so far.
        """
        started_ms = self.now_ms()
        while not condition():
            waited_ms = self.now_ms() - started_ms
            if waited_ms >= timeout_ms:
                return False
            on_wait(waited_ms)
            self.sleep_s(poll_ms / 1000)
        return True
