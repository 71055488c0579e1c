"""The argument that all operations share: the console, connections to nodes, and the time.

Operations reach nodes, clocks and the terminal only through the Context. Tests replace these by models.
"""

from __future__ import annotations

import argparse
from collections.abc import Callable
from typing import Final, TypeVar

import attrs

from cluster.admin.address import Address
from cluster.admin.connection import (
    CONNECT_TIMEOUT_S,
    Connection,
    Credentials,
    Link,
    call,
    connect,
    read_node_id,
    require_node,
)
from cluster.admin.console import Console
from cluster.admin.errors import Aborted, AdminError, NotAnAddress, ReplyError
from cluster.base.clock import monotonic_ms, stand_still

_LOAD_TIMEOUT_MS: Final = 600_000
_LOAD_POLL_MS: Final = 100
_SILENT_WAIT_MS: Final = 1000
_RETRY_COUNT: Final = 150
_RETRY_PAUSE_S: Final = 0.1
_CLOSING_ERRORS: Final = ("DENIED", "ERR max number of clients")
"""A node sends these in place of its first reply, and closes the connection."""

T = TypeVar("T")


@attrs.define
class Context:
    """The console, credentials, connections and clock for one run of an operation."""

    console: Console
    credentials: Credentials = attrs.field(factory=Credentials)
    open_link: Callable[[Address, Credentials], Link] = connect
    now_ms: Callable[[], int] = monotonic_ms
    sleep_s: Callable[[float], None] = stand_still
    waits_for_loads: bool = False
    """True: the connections of :meth:`connect` wait for a node that loads its data."""
    assumes_yes: bool = False
    """True with --yes, for a question that several commands have in common."""
    _links: list[Link] = attrs.field(factory=list)

    def connect(self, address: Address, node_id: str = "") -> Link:
        """Connect to a node and log in. With ``node_id``, no other node may answer. ``close`` closes the connection."""
        link = self.open_link(address, self.credentials)
        self._links.append(link)
        if self.waits_for_loads and isinstance(link, Connection):
            link.repeat_while_loading(self._wait_for_load)
            _greet(link)
        if node_id:
            try:
                require_node(address, read_node_id(link), {node_id})
            except AdminError:
                self._links.pop().close()
                raise
        return link

    def _wait_for_load(self, address: Address, has_loaded: Callable[[], bool]) -> None:
        self.console.complain(f"*** {address} is loading its data. Waiting up to {_LOAD_TIMEOUT_MS // 60_000} minutes.")
        self.wait_until(has_loaded, _LOAD_TIMEOUT_MS, _LOAD_POLL_MS)

    def read_with_retries(self, read: Callable[[Link], T], link: Link) -> T:
        """Return ``read(link)``. Repeat it for about 15 seconds while it raises a temporary ReplyError."""
        for _ in range(_RETRY_COUNT):
            try:
                return read(link)
            except ReplyError as error:
                if not error.is_temporary:
                    raise
            self.sleep_s(_RETRY_PAUSE_S)
        return read(link)

    def require_consent(self, question: str) -> bool:
        """Ask where redis-cli does not, and so only a person at a terminal. Raises Aborted.

        Return whether the user was asked. An answer can take minutes, so earlier checks are out of date then.
        """
        console = self.console
        asks = console.is_brief and console.answers.isatty() and not self.assumes_yes
        if asks and not console.confirm(question):
            raise Aborted("*** Not accepted. Nothing was changed.")
        return asks

    def close(self) -> None:
        for link in self._links:
            link.close()
        self._links.clear()

    def run(self, operation: Callable[[Context, argparse.Namespace], bool], arguments: argparse.Namespace) -> int:
        """Run a command's function, report its failure, and close all connections. Return the exit status."""
        console, is_ok, failure = self.console, False, None
        try:
            is_ok = operation(self, arguments) and not console.has_left_out
        except AdminError as error:
            from cluster.admin.causes import likely_cause  # noqa: PLC0415 - Only a failure needs these.
            from cluster.admin.passwords import without_logins  # noqa: PLC0415

            text = console.suggestion(without_logins(str(error)))
            shown = console.suggestion(without_logins(error.brief)) if console.is_brief else text
            (console.complain if console.is_brief and isinstance(error, Aborted) else console.error)(shown)
            is_about_address = isinstance(error, NotAnAddress) and hasattr(arguments, "correction")
            if (
                hint := (is_about_address and arguments.correction())
                or error.hint
                or likely_cause(error, self.credentials)
            ):
                console.advise(hint)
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

        ``on_wait`` is called after every failed poll, with the milliseconds waited so far. A terminal shows them.
        """
        started_ms = self.now_ms()
        while not condition():
            waited_ms = self.now_ms() - started_ms
            if waited_ms >= timeout_ms:
                return False
            on_wait(waited_ms)
            with self.console.progress_if_free("Waiting (seconds)", timeout_ms // 1000) as bar:
                if waited_ms >= _SILENT_WAIT_MS:
                    bar.show(waited_ms // 1000)
                self.sleep_s(poll_ms / 1000)
        return True


def _greet(link: Link) -> None:
    """Send PING, which a loading node refuses. Such a node answers INFO, but a check would see too few keys there."""
    try:
        call(link, "PING", timeout_s=CONNECT_TIMEOUT_S)
    except ReplyError as error:
        if error.text.startswith(("LOADING", *_CLOSING_ERRORS)):
            raise
