"""The commands of a Sentinel that a node does not have or answers differently: SENTINEL, INFO, ROLE, PUBLISH, SHUTDOWN.

Before a reply is sent, the command's changes are on disk and its events are published.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Concatenate, Final, ParamSpec, TypeVar

from cluster.base import clock
from cluster.base.errors import CommandError
from cluster.base.resp.encode import OK, array, bulk, bulk_array, integer, simple
from cluster.base.resp.info_text import info_line
from cluster.base.settings import decode_text, encode_text
from cluster.commands.management.server import shutdown
from cluster.node.monitoring.info import is_shown
from cluster.node.sentinel.adapter import SentinelAdapter
from cluster.node.sentinel.help import SENTINEL_HELP
from cluster.node.sentinel.replies import Field, info_fields, instance_fields
from cluster.sentinel import hello_message, operations
from cluster.sentinel.context import Context, numeric_ip
from cluster.sentinel.state import DataInstance, Instance, Master, Replica
from cluster.store.keyspace.glob import matches
from cluster.store.sessions.arguments import parse_integer
from cluster.store.sessions.help import help_reply
from cluster.store.sessions.registry import Handler
from cluster.store.sessions.session import Session

P = ParamSpec("P")
T = TypeVar("T")

INFO_SECTIONS: Final = (b"server", b"clients", b"cpu", b"stats")
"""The sections that INFO of a Sentinel shares with a node's."""


class SentinelCommands:
    def __init__(self, adapter: SentinelAdapter) -> None:
        self._adapter = adapter
        self._ctx = adapter.engine.ctx

    def handlers(self) -> dict[str, Handler]:
        return {
            "info": self.info,
            "role": self.role,
            "publish": self.publish,
            "shutdown": self.shutdown,
            "sentinel|ckquorum": self.ckquorum,
            "sentinel|config": self.config,
            "sentinel|debug": self.debug,
            "sentinel|failover": self.failover,
            "sentinel|flushconfig": self.flushconfig,
            "sentinel|get-master-addr-by-name": self.get_master_addr_by_name,
            "sentinel|get-primary-addr-by-name": self.get_master_addr_by_name,
            "sentinel|help": self.help,
            "sentinel|info-cache": self.info_cache,
            "sentinel|is-master-down-by-addr": self.is_master_down_by_addr,
            "sentinel|is-primary-down-by-addr": self.is_master_down_by_addr,
            "sentinel|master": self.master,
            "sentinel|masters": self.masters,
            "sentinel|monitor": self.monitor,
            "sentinel|myid": self.myid,
            "sentinel|pending-scripts": self.pending_scripts,
            "sentinel|primaries": self.masters,
            "sentinel|primary": self.master,
            "sentinel|remove": self.remove,
            "sentinel|replicas": self.replicas,
            "sentinel|reset": self.reset,
            "sentinel|sentinels": self.sentinels,
            "sentinel|set": self.set,
            "sentinel|simulate-failure": self.simulate_failure,
            "sentinel|slaves": self.replicas,
        }

    def _operate(self, operation: Callable[Concatenate[Context, P], T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Run a function of operations.py and perform its effects, also those that it had before an error."""
        self._ctx.now_ms = clock.monotonic_ms()
        try:
            return operation(self._ctx, *args, **kwargs)
        finally:
            self._adapter.perform(self._ctx.take())
            self._adapter.before_sleep()

    def _ok_if_saved(self) -> bytes:
        if not self._ctx.state.is_saved:
            raise CommandError(b"ERR Failed to save config file. Check server logs.")
        return OK

    def _master(self, name: bytes) -> Master:
        return operations.master_named(self._ctx, decode_text(name))

    # Commands that differ from a node's ---------------------------------------------------------------------

    def info(self, client: Session, argv: list[bytes]) -> bytes:
        wanted = {word.lower() for word in argv[1:]}
        if not wanted or wanted & {b"all", b"everything", b"default"}:
            wanted = {*INFO_SECTIONS, b"sentinel"}
        of_node = wanted.intersection(INFO_SECTIONS)
        parts = [client.server.info(of_node)] if of_node else []
        if b"sentinel" in wanted:
            self._ctx.now_ms = clock.monotonic_ms()
            lines = "".join(
                info_line(name, value) for name, value in info_fields(self._ctx) if is_shown(name, client.server)
            )
            parts.append(b"# Sentinel\r\n" + encode_text(lines))
        return bulk(b"\r\n".join(parts))

    def role(self, client: Session, argv: list[bytes]) -> bytes:
        names = [encode_text(name) for name in self._adapter.state.masters]
        return array([bulk(b"sentinel"), bulk_array(names)])

    def publish(self, client: Session, argv: list[bytes]) -> bytes:
        """Handle the hello message of another Sentinel. Other messages are refused."""
        if argv[1] != hello_message.CHANNEL.encode():
            raise CommandError(b"ERR Only HELLO messages are accepted by Sentinel instances.")
        user, engine = client.user, self._adapter.engine
        has_logged_in = not user.nopass or user.name in client.certificate_names
        is_trusted = has_logged_in and user.may_run(b"sentinel|set")
        self._adapter.perform(engine.hello_received(decode_text(argv[2]), clock.monotonic_ms(), is_trusted=is_trusted))
        return integer(1)

    def shutdown(self, client: Session, argv: list[bytes]) -> bytes | None:
        """End the process. A Sentinel has no data, so SAVE is treated as NOSAVE."""
        words = {word.lower() for word in argv[1:]}
        if b"save" in words and b"nosave" not in words:
            argv = [b"nosave" if word.lower() == b"save" else word for word in argv]
        return shutdown(client, argv)

    # Subcommands of SENTINEL that read ----------------------------------------------------------------------

    def _describe_all(self, client: Session, instances: Iterable[Instance]) -> bytes:
        self._ctx.now_ms = clock.monotonic_ms()
        shown = [each for each in instances if not isinstance(each, Replica) or each.is_announced]
        return array([_map(client, instance_fields(self._ctx, each)) for each in shown])

    def masters(self, client: Session, argv: list[bytes]) -> bytes:
        return self._describe_all(client, self._adapter.state.masters.values())

    def master(self, client: Session, argv: list[bytes]) -> bytes:
        self._ctx.now_ms = clock.monotonic_ms()
        return _map(client, instance_fields(self._ctx, self._master(argv[2])))

    def replicas(self, client: Session, argv: list[bytes]) -> bytes:
        return self._describe_all(client, self._master(argv[2]).replicas.values())

    def sentinels(self, client: Session, argv: list[bytes]) -> bytes:
        return self._describe_all(client, self._master(argv[2]).sentinels.values())

    def myid(self, client: Session, argv: list[bytes]) -> bytes:
        return bulk(encode_text(self._adapter.state.my_id))

    def get_master_addr_by_name(self, client: Session, argv: list[bytes]) -> bytes:
        state = self._adapter.state
        master = state.masters.get(decode_text(argv[2]))
        if master is None:
            return client.encoder.null_array
        address = master.current_address()
        return bulk_array([encode_text(state.shown(address)), b"%d" % address.port])

    def ckquorum(self, client: Session, argv: list[bytes]) -> bytes:
        master = self._master(argv[2])
        has_quorum, message = quorum_report(operations.usable_sentinels(self._ctx, master), master)
        if not has_quorum:
            raise CommandError(message)
        return simple(message)

    def info_cache(self, client: Session, argv: list[bytes]) -> bytes:
        masters = self._adapter.state.masters
        names = dict.fromkeys(decode_text(name) for name in argv[2:])
        self._ctx.now_ms = clock.monotonic_ms()
        parts = []
        for master in [masters[name] for name in names if name in masters]:
            instances = (master, *master.replicas.values())
            parts += [bulk(encode_text(master.name)), array([self._cached_info(client, each) for each in instances])]
        return array(parts)

    def _cached_info(self, client: Session, instance: DataInstance) -> bytes:
        age_ms = 0 if instance.info_refresh_ms is None else self._ctx.age_ms(instance.info_refresh_ms)
        return array([integer(age_ms), client.encoder.bulk_or_null(instance.info)])

    def pending_scripts(self, client: Session, argv: list[bytes]) -> bytes:
        now_ms = clock.monotonic_ms()
        replies = []
        for job in self._ctx.scripts.jobs:
            fields: list[Field] = [
                ("flags", "running" if job.is_running else "scheduled"),
                ("pid", job.pid),
                ("run-time", now_ms - job.start_ms) if job.is_running else ("run-delay", max(job.start_ms - now_ms, 0)),
                ("retry-num", job.tries),
            ]
            words = bulk_array([encode_text(word) for word in job.argv])
            replies.append(client.encoder.map([bulk(b"argv"), words, *_strings(fields)]))
        return array(replies)

    def help(self, client: Session, argv: list[bytes]) -> bytes:
        return help_reply(client, b"SENTINEL", list(SENTINEL_HELP))

    # Subcommands of SENTINEL that change the state, and votes -----------------------------------------------

    def is_master_down_by_addr(self, client: Session, argv: list[bytes]) -> bytes:
        port, epoch = parse_integer(argv[3]), parse_integer(argv[4])
        host, candidate = decode_text(argv[2]), decode_text(argv[5])
        self._ctx.now_ms = clock.monotonic_ms()
        is_down, leader, leader_epoch = operations.is_master_down(self._ctx, host, port, epoch, candidate)
        self._adapter.perform(self._ctx.take())
        leader = "*" if leader is None else leader
        return array([integer(int(is_down)), bulk(encode_text(leader)), integer(leader_epoch)])

    def monitor(self, client: Session, argv: list[bytes]) -> bytes | None:
        quorum = parse_integer(argv[5], b"ERR Invalid quorum")
        port = parse_integer(argv[4], b"ERR Invalid port")
        name, host = decode_text(argv[2]), decode_text(argv[3])

        def monitor() -> bytes:
            self._operate(operations.monitor, name, host, port, quorum)
            return self._ok_if_saved()

        if not self._adapter.state.resolves_hostnames or numeric_ip(host):
            return monitor()
        self._adapter.after_look_up(client, host, monitor)
        return None

    def remove(self, client: Session, argv: list[bytes]) -> bytes:
        self._operate(operations.remove, decode_text(argv[2]))
        return self._ok_if_saved()

    def reset(self, client: Session, argv: list[bytes]) -> bytes:
        return integer(self._operate(operations.reset, argv[2]))

    def failover(self, client: Session, argv: list[bytes]) -> bytes:
        """Do SENTINEL FAILOVER name [COORDINATED]."""
        is_coordinated = len(argv) == 4 and argv[3].lower() == b"coordinated"
        if len(argv) > 3 and not is_coordinated:
            raise CommandError(b"ERR wrong number of arguments for 'sentinel|failover' command")
        self._operate(operations.fail_over, decode_text(argv[2]), is_coordinated=is_coordinated)
        return OK

    def flushconfig(self, client: Session, argv: list[bytes]) -> bytes:
        self._adapter.save()
        return self._ok_if_saved()

    def set(self, client: Session, argv: list[bytes]) -> bytes:
        words = [decode_text(word) for word in argv[3:]]
        self._operate(operations.set_options, decode_text(argv[2]), words)
        return self._ok_if_saved()

    def config(self, client: Session, argv: list[bytes]) -> bytes:
        if client.server.settings.compat_mode.sentinel_config_takes_many:
            return self._config_of_many(client, argv)
        word = argv[2].lower()
        if word == b"set" and len(argv) == 5:
            self._operate(operations.set_global, decode_text(argv[3]), decode_text(argv[4]))
            return self._ok_if_saved()
        if word == b"get" and len(argv) == 4:
            options = operations.global_options(self._adapter.state).items()
            return _map(client, [pair for pair in options if matches(argv[3], pair[0].encode(), ignore_case=True)])
        raise CommandError(b"ERR Only SENTINEL CONFIG GET <option> / SET <option> <value> are supported.")

    def _config_of_many(self, client: Session, argv: list[bytes]) -> bytes:
        """Do SENTINEL CONFIG with several options, among them loglevel."""
        word = argv[2].lower()
        if word == b"set" and len(argv) >= 5:
            changes = operations.checked_globals(self._ctx, [decode_text(each) for each in argv[3:]])
            if "loglevel" in changes:
                client.server.config.set([(b"loglevel", encode_text(changes.pop("loglevel")))])
            self._operate(operations.set_globals, changes)
            return self._ok_if_saved()
        if word == b"get":
            options = operations.global_options(self._adapter.state) | {"loglevel": client.server.settings.loglevel}
            names = [
                name for pattern in argv[3:] for name in options if matches(pattern, name.encode(), ignore_case=True)
            ]
            return _map(client, {name: options[name] for name in names}.items())
        raise CommandError(
            b"ERR Only SENTINEL CONFIG GET <param> [<param> <param> ...] / SET <param> <value> [<param> <value> ...] "
            b"are supported."
        )

    def debug(self, client: Session, argv: list[bytes]) -> bytes:
        if len(argv) == 2:
            timings = self._adapter.state.timings
            names = type(timings).__annotations__
            return _map(client, [(name.upper().replace("_", "-"), getattr(timings, name)) for name in names])
        if argv[2].lower() == b"refuse-peers":  # Not in Redis: the counterpart of DEBUG FAULT REFUSE-PEERS.
            self._adapter.refuse_peers(frozenset(map(parse_integer, argv[3:])))
            return OK
        self._operate(operations.set_timings, [decode_text(word) for word in argv[2:]])
        return OK

    def simulate_failure(self, client: Session, argv: list[bytes]) -> bytes:
        state, log = self._adapter.state, client.server.log
        state.crashes_after_election = state.crashes_after_promotion = False
        for word in argv[2:]:
            match word.lower():
                case b"crash-after-election":
                    state.crashes_after_election = True
                    when = "being successfully elected as failover leader"
                case b"crash-after-promotion":
                    state.crashes_after_promotion = True
                    when = "promoting the selected replica to master"
                case b"help":
                    return bulk_array([b"crash-after-election", b"crash-after-promotion"])
                case _:
                    raise CommandError(b"ERR Unknown failure simulation specified")
            log.warning(f"Failure simulation: this Sentinel will crash after {when}")
        return OK


def _map(client: Session, fields: Iterable[Field]) -> bytes:
    return client.encoder.map(_strings(fields))


def _strings(fields: Iterable[Field]) -> list[bytes]:
    return [bulk(encode_text(str(part))) for field in fields for part in field]


def quorum_report(usable: int, master: Master) -> tuple[bool, bytes]:
    """Return whether this many usable Sentinels can fail a master over, and the text of SENTINEL CKQUORUM."""
    missing = []
    if usable < master.quorum:
        missing.append(b"Not enough available Sentinels to reach the specified quorum for this master")
    if usable < (len(master.sentinels) + 1) // 2 + 1:
        missing.append(b"Not enough available Sentinels to reach the majority and authorize a failover")
    if missing:
        return False, b"NOQUORUM %d usable Sentinels. %b" % (usable, b". ".join(missing))
    return True, b"OK %d usable Sentinels. Quorum and failover authorization can be reached" % usable
