"""The plain port as a Sentinel: its command, its clients without a login, and its replies to INFO and ROLE."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.base import errors
from cluster.base.resp.encode import array, bulk, bulk_array, integer
from cluster.base.resp.info_text import safe_item
from cluster.base.settings import encode_text
from cluster.node.plain.sentinel_addresses import Addresses
from cluster.node.plain.sentinel_clients import SentinelClients
from cluster.node.plain.sentinel_commands import SentinelAnswers
from cluster.node.plain.sentinel_events import NAME_BYTES_MAX, names_event
from cluster.store.acl.describe import rules_by_selector
from cluster.store.acl.users import User
from cluster.store.sessions.channels import ChannelKind
from cluster.store.sessions.registry import Command
from cluster.store.sessions.session import Session

if TYPE_CHECKING:
    from cluster.node.plain.port import PlainPort
    from cluster.node.server import Server

NEEDS_LOGIN: Final = (
    errors.NOAUTH + b" Give the client the server's password as its Sentinel password too, or set "
    b"cluster-plain-open-sentinel yes on every node."
)
_ANONYMOUS_SUBSCRIPTIONS_MAX: Final = 64
_VERSIONS: Final = ("redis_version:", "server_name:", "valkey_version:")
_ANONYMOUS_COMMANDS: Final = frozenset(
    {b"acl|whoami", b"info", b"ping", b"punsubscribe", b"role", b"unsubscribe"}
    | {b"client|" + name for name in (b"getname", b"id", b"info", b"setinfo", b"setname")}
)
"""The commands that client libraries send to a Sentinel without authenticating. HELLO has its own check."""


class SentinelEmulation:
    """The Sentinel that clients see on the plain port of one server. Anonymous clients have not authenticated."""

    def __init__(self, server: Server, port: PlainPort) -> None:
        self._server = server
        self._roles = port.roles
        self.addresses = Addresses(server, port.roles)
        self.clients = SentinelClients(server, port, self.addresses)
        self.command = SentinelAnswers(server, self.addresses).command

    def refusal_for_anonymous(self, client: Session, cmd: Command, argv: list[bytes]) -> bytes | None:
        """Return the error for an anonymous request, None if cluster-plain-open-sentinel allows the request."""
        is_open = self._server.settings.cluster_plain_open_sentinel
        if cmd.name in (b"subscribe", b"psubscribe"):
            held = client.subscriptions
            count = len(argv) - 1 + (0 if held is None else sum(map(held.count, ChannelKind)))
            is_pattern = cmd.name == b"psubscribe"
            is_small = count <= _ANONYMOUS_SUBSCRIPTIONS_MAX and max(map(len, argv)) <= NAME_BYTES_MAX
            is_for_sentinel = is_small and any(names_event(name, is_pattern=is_pattern) for name in argv[1:])
        else:
            is_for_sentinel = cmd.name.startswith(b"sentinel|")
        if is_for_sentinel:
            return None if is_open else NEEDS_LOGIN
        return None if is_open and cmd.name in _ANONYMOUS_COMMANDS else errors.NOAUTH

    def is_anonymous(self, client: Session) -> bool:
        """Return whether a client uses the plain port without the login that it needs for data."""
        return client.is_plain and not client.authenticated and not self._server.acl.default.needs_no_password

    def may_ask(self, client: Session) -> bool:
        """Return whether a client may send Sentinel queries."""
        return self._server.settings.cluster_plain_open_sentinel or not self.is_anonymous(client)

    def is_shown_sentinel(self, client: Session) -> bool:
        """Return whether INFO and ROLE describe a Sentinel, because this client cannot use the data anyway."""
        if client.is_sentinel_client() and self._roles.why_not_serving():
            return True
        return self.is_anonymous(client) or (client.is_plain and _is_sentinel_user(client.user))

    def excuses_info(self, client: Session, argv: list[bytes]) -> bool:
        """Return whether a user who may not run INFO gets the reply of :meth:`mode_info` to this request.

        StackExchange.Redis sends SENTINEL MASTERS to every server, and takes one that answers for a Sentinel unless
        ``INFO server`` then names another mode.
        """
        if not client.has_asked_sentinel or client.transaction is not None or len(argv) != 2:
            return False
        return (argv[0].lower(), argv[1].lower()) == (b"info", b"server")

    def mode_info(self, mode: str) -> list[str]:
        """Return the lines of the section Server that tell no more than HELLO."""
        lines = self._server.info({b"server"}).decode("latin-1").split("\r\n")
        return [*(line for line in lines if line.startswith(_VERSIONS)), f"redis_mode:{mode}"]

    def info(self, client: Session, wanted: set[bytes]) -> bytes:
        """Return the text of a Sentinel's INFO. It tells no more than HELLO and SENTINEL MASTERS."""
        settings, cluster = self._server.settings, self._server.cluster
        assert cluster is not None
        master = cluster.owners[0] or cluster.myself
        address = f"{self.addresses.host(master, client.local_address)}:{self.addresses.port(master)}"
        counts = f"slaves={len(master.replicas)},sentinels={len(cluster.nodes)}"
        status = "ok" if self.addresses.knows_master() else "sdown"
        sections = {
            "Server": self.mode_info("sentinel"),
            "Sentinel": [
                *("sentinel_masters:1", "sentinel_tilt:0"),
                f"master0:name={safe_item(settings.cluster_plain_name)},status={status},"
                f"address={safe_item(address)},{counts}",
            ],
        }
        has_all = not wanted or not wanted.isdisjoint((b"all", b"everything", b"default"))
        shown = [title for title in sections if has_all or title.lower().encode() in wanted]
        return encode_text("\r\n".join("\r\n".join([f"# {title}", *sections[title], ""]) for title in shown))

    def role(self, client: Session) -> bytes | None:
        """Return the reply to ROLE for a client that is shown a Sentinel or a replica; otherwise None."""
        if self.is_shown_sentinel(client):
            return array([bulk(b"sentinel"), bulk_array([encode_text(self._server.settings.cluster_plain_name)])])
        if not client.is_shown_replica():
            return None
        cluster, addresses = self._server.cluster, self.addresses
        assert cluster is not None
        host = encode_text(addresses.host(cluster.myself, client.local_address))
        offset = self._server.replication.state.master_repl_offset
        return array([bulk(b"slave"), bulk(host), integer(addresses.own_port), bulk(b"connected"), integer(offset)])


def _is_sentinel_user(user: User) -> bool:
    """Return whether a user comes from a Sentinel: its rules allow SENTINEL by name, and no keys."""
    has_keys = any(selector.all_keys or selector.key_patterns for selector in user.selectors)
    return not has_keys and any(rule.startswith(b"+sentinel") for rule in rules_by_selector(user)[0])
