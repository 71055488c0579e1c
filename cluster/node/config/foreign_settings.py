"""What a node does with the settings of Redis and Valkey that it does not implement, or that its mode lacks.

A setting that only tunes the other server is ignored with a warning. If a setting protects data or access, the node
says what to do instead, and it refuses to start where ignoring the setting would admit peers or serve the wrong data.
A line that another compatibility mode accepts is refused with the name of that mode.
"""

from __future__ import annotations

import copy
from collections.abc import Callable, Iterable, Sequence
from typing import Final

from cluster.base.compat.table import COMPAT_MODES, IN_ALL
from cluster.base.errors import ConfigError
from cluster.base.settings import Settings
from cluster.node.config.directives import BY_NAME, Directive
from cluster.node.config.value_types import PerCompatMode
from cluster.store.acl.catalog import Catalog
from cluster.store.acl.errors import DefinitionError, RuleError
from cluster.store.acl.users import User, merge_selectors
from cluster.store.sessions.registry import read_records

_OF_REDIS_8: Final = b"""
    aof-load-corrupt-tail-max-size array-slice-size array-sparse-kmax array-sparse-kmin backup-sealed-ttl backupdirname
    bitmap-default-roaring cluster-slot-migration-handoff-max-lag-bytes cluster-slot-migration-max-archived-tasks
    cluster-slot-migration-sync-buffer-drain-timeout cluster-slot-migration-write-pause-timeout
    hash-max-template-entries hash-min-template-entries hash-rdb-load-max-template-entries
    hash-rdb-load-min-template-entries hash-rdb-load-template-disassembly-threshold io-threads-client-types
    key-memory-histograms lazyexpire-nested-arbitrary-keys lookahead lua-enable-deprecated-api off-cpu-tracking
    repl-compression repl-compression-max-latency slowlog-entry-max-argc slowlog-entry-max-string-len stream-stats
    vset-force-single-threaded-execution
"""
_OF_VALKEY: Final = b"""
    bgsave-default-method cluster-message-gossip-perc debug-context events-per-io-thread forkless-infrastructure-enabled
    forkless-policy hotkeys-sampling-percentage hotkeys-top-k hotkeys-window-seconds io-threads-always-active
    lua-enable-insecure-api maxclients-reserved maxmemory-scripts min-io-threads-avoid-copy-reply
    min-string-size-avoid-copy-reply min-string-size-avoid-copy-reply-threaded priority-preemptive-poll-interval-us
    priority-subnets repl-throttling-enabled tls-alt-cert-file tls-alt-key-file tls-alt-key-file-pass
"""
_IGNORED: Final = frozenset((_OF_REDIS_8 + _OF_VALKEY).split())
"""Directives without a row in the table. A file may contain them, but CONFIG does not know them."""
_TAKE_LISTS: Final = (b"io-threads-client-types", b"priority-subnets")

_NO_LUA_API: Final = "Scripts cannot use getfenv, setfenv and newproxy."
_INSTEAD: Final = {
    b"aof-load-corrupt-tail-max-size": "A corrupt append-only file prevents startup. Repair it: redis-check-aof --fix.",
    b"backupdirname": "There is no command BACKUP. Take backups with redis-cluster-cli backup.",
    b"hide-user-data-from-log": "The log can quote keys and arguments, so restrict who may read it.",
    b"lua-enable-deprecated-api": _NO_LUA_API,
    b"lua-enable-insecure-api": _NO_LUA_API,
    b"maxclients-reserved": "No connections are reserved. Keep maxclients above the total of your clients' pools.",
    b"rdb-version-check": "Newer files load if all their types are known. Test one: redis-cluster-cli restore --check.",
    b"tls-alt-cert-file": "Every client must accept the certificate of tls-cert-file.",
}
"""The advice for ignored directives whose purpose is more than tuning."""

_REFUSED: Final = {
    b"preload-file": "Hashslot loads only its own files. Copy the snapshot to dbfilename or the append-only files to "
    "appenddirname, or use redis-cluster-cli restore. Then remove this line.",
    b"role": "Hashslot has no ACL roles. Give the role's rules to each of its users, and remove this line.",
    b"tls-expected-peer-name": "Hashslot does not check the names in its peers' certificates. Let tls-ca-cert-file "
    "name an authority that signs only trusted nodes and clients, and remove this line.",
    b"tls-groups": "Hashslot cannot restrict the groups for key exchange. Set Groups in OpenSSL's configuration file "
    "(OPENSSL_CONF), and remove this line.",
}
_OFF: Final = ([b""], [b"no"], [b"0"], [b"relaxed"])
"""The values with which the directives above ask for nothing."""

_SUBSTITUTES: Final = {
    "cluster-slot-stats-enabled": dict.fromkeys((b"cpu", b"net", b"mem"), b"yes"),
    "rdbcompression": dict.fromkeys((b"lzf", b"lz4", b"zstd"), b"yes"),
    "repl-diskless-load": {b"flushdb": b"swapdb"},
}
"""Values of newer servers that differ only in performance from a value that a node has."""


def is_foreign(name: bytes, argument_count: int) -> bool:
    """Return whether a line without a row in the table is a directive of Redis or Valkey."""
    return name in _REFUSED or (name in _IGNORED and (argument_count == 1 or name in _TAKE_LISTS))


class IgnoredSettings:
    """Collects the settings that have no effect, so that the log names each once."""

    def __init__(self) -> None:
        self._lines: dict[bytes, str] = {}
        """The warning for each directive; empty for those that are only listed."""

    def note(self, name: bytes, arguments: Sequence[bytes], *, is_default: bool = False) -> None:
        """Record a directive that has no effect. Raises ConfigError for one that must not be ignored."""
        self._lines.pop(name, None)
        if [argument.lower() for argument in arguments] in _OFF and (is_default or name not in BY_NAME):
            return
        if name in _REFUSED:
            raise ConfigError(_REFUSED[name])
        if name in _INSTEAD:
            self._lines[name] = f"{name.decode()} has no effect. {_INSTEAD[name]}"
        elif not is_default:
            self._lines[name] = ""

    def substitute(self, name: str, arguments: list[bytes]) -> list[bytes]:
        """Return the arguments, or the value that stands in for those of a newer server."""
        substitutes, words = _SUBSTITUTES.get(name), b" ".join(arguments).lower().split()
        if substitutes is None or not words or not all(word in substitutes for word in words):
            return arguments
        value = substitutes[words[0]]
        self._lines[name.encode()] = f"{name} {b' '.join(words).decode()} is treated as {value.decode()}."
        return [value]

    def report(self, warn: Callable[[str], None]) -> None:
        """Log the warnings, and forget them."""
        lines, self._lines = self._lines, {}
        if names := b" ".join(name for name, line in lines.items() if not line):
            warn(f"WARNING: These directives have no effect in Hashslot: {names.decode()}")
        for line in filter(None, lines.values()):
            warn(f"WARNING: {line}")


def advice_on_value(directive: Directive, arguments: Sequence[bytes], settings: Settings) -> str:
    """Return a further line for the refusal of a value that a newer server accepts, or nothing."""
    if directive.name == "notify-keyspace-events" and not set(b"ocaSTIV").isdisjoint(arguments[0]):
        return "\nHashslot lacks the event classes ocaSTIV of Redis 8."
    if directive.name == "maxmemory-policy" and arguments[0].lower().endswith(b"-lrm"):
        return "\nHashslot lacks the LRM policies of Redis 8. The nearest ones end in -lru."
    if directive.name == "rdma-port":
        return "\nHashslot has no RDMA. Let clients connect over TCP, and remove this line."
    if not isinstance(directive.kind, PerCompatMode):
        return ""

    def parse_in(mode: str) -> None:
        other = copy.copy(settings)
        other.compatible_with = mode
        directive.kind.parse(arguments, other, None)

    return _naming_modes("\n", parse_in, settings)


def advice_on_users(separator: str, users: Iterable[Sequence[bytes]], settings: Settings) -> str:
    """Return ``separator`` and a sentence that names the modes which accept the rules of all users, or nothing."""
    rules_of_users = list(users)

    def parse_in(mode: str) -> None:
        catalog = Catalog(read_records, COMPAT_MODES[mode])
        all_channels = settings.acl_pubsub_default == "allchannels"
        for words in rules_of_users:
            user = User(b"user", catalog, all_channels=all_channels)
            for rule in merge_selectors(words):
                user.apply(rule, all_channels_by_default=all_channels)

    return _naming_modes(separator, parse_in, settings)


def _naming_modes(separator: str, parse_in: Callable[[str], None], settings: Settings) -> str:
    modes = []
    for mode in IN_ALL:
        try:
            parse_in(mode)
        except (ConfigError, DefinitionError, RuleError):
            continue
        modes.append(mode)
    if not modes or settings.compatible_with in modes:
        return ""
    return f"{separator}The refused text needs another compatibility mode: set compatible-with {' or '.join(modes)}."
