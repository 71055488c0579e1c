"""Keeps the connections of Sentinel clients open through failovers, and sends them events.

A *Sentinel client* has queried or subscribed to events, and has sent only requests that suit a Sentinel
(sentinel_tap.py). When the master is lost, replaced or slow to answer, the node to which such a client has connected
serves it from its own view of the shard. These are the only plain sessions on a node that is not the serving master,
and any other request closes them there.

Libraries rely on this. Predis, for example, never returns to a Sentinel whose connection has closed.

Units: monotonic ms.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from cluster.base import clock
from cluster.base.resp.encode import bulk
from cluster.base.settings import encode_text
from cluster.gossip.nodes import Node
from cluster.node.plain.outage import ELECTION_MS
from cluster.node.plain.roles import UNANSWERED_MS
from cluster.node.plain.sentinel_events import Event, ShardView, events_between, message_heads
from cluster.node.plain.sentinel_tap import Replay, asks_sentinel, suits_sentinel
from cluster.store.sessions.channels import ChannelKind
from cluster.store.sessions.registry import Command

if TYPE_CHECKING:
    from cluster.node.clients.connection import Client
    from cluster.node.plain.port import PlainPort
    from cluster.node.plain.relay import Relay
    from cluster.node.plain.sentinel_addresses import Addresses
    from cluster.node.server import Server
    from cluster.node.timers import Timer

_REVIEW_MS: Final = 20
"""The interval for looking for a new master."""
_HAND_OVER_MS: Final = 1000
"""A master that closes a connection may have heard of its successor before this node does, by at most this time."""
_KEY_NAMES: Final = re.compile(rb"__key|_*[*?]")
_ASK_FOR_MASTER: Final = frozenset(
    b"sentinel|" + name
    for name in b"get-master-addr-by-name get-primary-addr-by-name master masters primary primaries".split()
)


class SentinelClients:
    """The Sentinel clients of one node."""

    def __init__(self, server: Server, port: PlainPort, addresses: Addresses) -> None:
        self._server = server
        self._port = port
        self._addresses = addresses
        self._view: ShardView | None = None
        """The view that the subscribers know."""
        self._lost_ms: int | None = None
        """The time since which no master is known."""
        self._has_postponed = False
        self._timer: Timer | None = None

    # Requests -----------------------------------------------------------------------------------------------

    def admit(self, client: Client, cmd: Command, argv: list[bytes]) -> bool:
        """Check a request of a client that has sent only what suits a Sentinel. Return False if it does not run now.

        A query for the master waits for the election, so that the client need not try the old master first.
        """
        port = self._port
        if cmd.name != b"quit" and not suits_sentinel(argv):
            if client.is_sentinel_client() and port.roles.why_not_serving():
                port.disconnect(client)
                return False
            client.suits_sentinel, port.closing.may_have_sessions = False, True
        elif asks_sentinel(argv) and port.sentinel.may_ask(client):
            client.has_asked_sentinel = True
            if cmd.name in _ASK_FOR_MASTER and self._awaits_election():
                self._has_postponed = True
                self._server.sessions.postpone(client, argv)
                return False
        return True

    def _awaits_election(self) -> bool:
        now_ms = clock.monotonic_ms()
        if self._addresses.knows_master():
            self._lost_ms = None
            return False
        self._lost_ms = now_ms if self._lost_ms is None else self._lost_ms
        if now_ms - self._lost_ms > self._server.settings.cluster_node_timeout + ELECTION_MS:
            return False
        if not (self._timer and self._timer.is_pending):
            self._timer = self._server.timers.call_at(now_ms + _REVIEW_MS, self.review)
        return True

    # Events -------------------------------------------------------------------------------------------------

    def review(self) -> None:
        """Publish the changes of the shard, and answer the queries whose wait is over."""
        old, new = self._view, self._addresses.view()
        if new is not None and new != old and (old is None or new.master is old.master or new.master not in new.down):
            self._view = new
            events = [] if old is None else list(events_between(old, new))
            tells_proxied = not self._port.roles.why_not_serving()  # Otherwise their own nodes take them over.
            for client in list(self._server.sessions.by_id.values()):
                if client.is_plain and (tells_proxied or not client.is_proxied):
                    self._publish(client, events)
        if not self._awaits_election() and self._has_postponed:
            self._has_postponed = False
            self._server.pauses.retry_postponed()

    def _publish(self, client: Client, events: Iterable[Event]) -> None:
        held, settings = client.subscriptions, self._server.settings
        if held is None or client.close_after_reply or client.closed or client.replica is not None:
            return
        if not client.out and client.is_sentinel_client():
            client.shows_data = False  # Events need not wait for a majority.

        def endpoint_of(node: Node) -> tuple[str, int]:
            return self._addresses.host(node, client.local_address), self._addresses.port(node)

        channels, patterns = held.names[ChannelKind.CHANNEL], held.names[ChannelKind.PATTERN]
        for event in events:
            for head in message_heads(event.channel, channels, patterns):
                text = encode_text(event.text(settings.cluster_plain_name, endpoint_of))
                client.push(client.encoder.push([bulk(word) for word in (*head, text)]))
        is_master_elsewhere = self._port.roles.why_not_serving() and self._addresses.knows_master()
        if is_master_elsewhere and not held.is_anonymous and self._may_hear_keys([*channels, *patterns]):
            self._port.disconnect(client)

    # Proxied clients ----------------------------------------------------------------------------------------

    def review_relay(self, relay: Relay, now_ms: int) -> None:
        """Take over a Sentinel client whose master does not answer it. Close it if a working master has closed it."""
        master = relay.node
        replay = None if relay.tap is None or relay.has_unsent_replies else relay.tap.replay()
        if not relay.lost_ms:
            relay.asked_ms = (relay.asked_ms or now_ms) if replay is not None and replay.unanswered else 0
            if replay is not None and relay.asked_ms and now_ms - relay.asked_ms > UNANSWERED_MS:
                if not self._may_hear_keys(argv[-1] for argv in replay.subscriptions):
                    self._take_over(relay, replay)
        elif replay is None or self._server.stopping.in_progress:
            relay.close()
        elif self._port.roles.is_replaced(master) or self._addresses.is_down(master):
            self._take_over(relay, replay)
        elif master.data_received_ms > relay.lost_ms + _HAND_OVER_MS:
            relay.close()

    def _take_over(self, relay: Relay, replay: Replay) -> None:
        """Continue a connection in a session of this node, which checks the login and the subscriptions again."""
        server = self._server
        self.review()
        sock = relay.release_client()
        try:
            client = server.reactor.adopt(sock)
        except OSError:  # The kernel has a limit for epoll, see epoll(7).
            sock.close()
            return
        client.is_plain = client.suits_sentinel = True
        server.dispatcher.run_requests(client, replay.setup + replay.subscriptions)
        is_restored = client.blocked is None and not any(reply.startswith(b"-") for reply in client.out)
        client.out.clear()
        if not is_restored:
            server.reactor.disconnect(client)
            return
        client.has_asked_sentinel = True
        if (view := self._view) is not None:  # The master has told the client of all but its own fate.
            self._publish(client, events_between(ShardView(relay.node, view.nodes, view.down - {relay.node}), view))
        server.dispatcher.run_requests(client, replay.unanswered)
        server.reactor.output.schedule_write(client)

    def _may_hear_keys(self, names: Iterable[bytes]) -> bool:
        """Return whether subscriptions such as ``PSUBSCRIBE *`` may be meant for keyspace notifications.

        Those must come from the master: a replica has no event ``expired``, for example.
        """
        return bool(self._server.settings.notify_keyspace_events) and any(map(_KEY_NAMES.match, names))
