"""The commands of ``redis-cluster-cli`` with their options and help texts.

Only the standard library is imported, so that the help answers at once.
The options are those of redis-cli and valkey-cli, without their prefix ``--cluster-``. The help shows them in the order
in which they are added, so the most important ones come first.
"""

from __future__ import annotations

import argparse
import os
import re
from collections.abc import Callable
from typing import Any, TypeAlias

PROGRAM = "redis-cluster-cli"
CERTIFICATE_DAYS = 14
KEEP_DAYS = 7
LOCAL_HOSTS = ("127.0.0.1", "localhost")
_CONTACT = "<host:port> or <host> <port>"
TLS_VALUES = {
    "--sni": ("HOST", "server name to request, and to expect in certificates (default: the host name)"),
    "--cacert": ("FILE", "CA certificate used to verify the nodes"),
    "--cacertdir": ("DIR", "directory of CA certificates (default: the system's)"),
    "--cert": ("FILE", "client certificate"),
    "--key": ("FILE", "private key of the client certificate"),
    "--tls-ciphers": ("LIST", "colon-separated ciphers for TLS 1.2 and older"),
    "--tls-ciphersuites": ("LIST", "colon-separated cipher suites for TLS 1.3"),
}
"""The options for TLS that take a value, with the value's name and the help. They are those of redis-cli."""


_AddOptions: TypeAlias = Callable[[argparse.ArgumentParser], object]


class Command:
    """The syntax and the help of one command. ``cluster.admin.commands`` has the function that runs it.

    The synopsis tells how many words it takes, unless ``at_least`` is given.
    """

    def __init__(
        self,
        synopsis: str,
        summary: str,
        example: str,
        *options: _AddOptions,
        more: str = "",
        at_least: int = 0,
        has_json: bool = True,
        is_local: bool = False,
        deletes_data: bool = False,
        contact_index: int = 0,
    ) -> None:
        self.synopsis, self.summary, self.example, self.more = synopsis, summary, example, more
        self.is_local = is_local  # It is about servers that ``up`` started on this machine.
        self.deletes_data = deletes_data  # It is never suggested for a typo, and needs its address typed.
        self.contact_index = contact_index  # The argument that is the address of a node of the cluster.
        self.takes_only_contact = synopsis == _CONTACT
        self._options, self._has_json = options, has_json
        words = ["host", "[port]"] if synopsis == _CONTACT else synopsis.split()
        self.at_least = at_least or sum(word[0].isalpha() for word in words)
        self.at_most = None if "..." in synopsis else len(words)

    def add_options(self, parser: argparse.ArgumentParser) -> None:
        """Add the command's own options. For ``--json``, its operation passes the result to ``Console.result``."""
        for add in self._options:
            add(parser)
        if self._has_json:
            text = "print the result as JSON; other output goes to stderr"
            parser.add_argument("--json", action="store_true", help=text)

    def takes(self, count: int) -> bool:
        """Return whether the command accepts this number of arguments."""
        return self.at_least <= count and (self.at_most is None or count <= self.at_most)


# The options of the commands


class _UrlAction(argparse.Action):
    """The option ``-u``. As in redis-cli, it sets user, password and TLS, and a later option overrides these."""

    def __call__(self, parser: argparse.ArgumentParser, namespace: argparse.Namespace, text: Any, *_: Any) -> None:
        from cluster.admin.address import parse_url  # noqa: PLC0415 - The help does not need it.
        from cluster.admin.errors import UsageError  # noqa: PLC0415

        try:
            namespace.url = url = parse_url(text)
        except UsageError as error:
            parser.error(str(error).removeprefix("[ERR] ").removesuffix("."))
        for name, value in (("user", url.user), ("password", url.password), ("tls", url.is_tls)):
            if value:
                setattr(namespace, name, value)


def common_options(*, connects: bool = True) -> argparse.ArgumentParser:
    """Return a parser for the options of all commands, which can stand before or after the command's name.

    They have no defaults, so the result has only those that were given.
    Commands for servers on this machine need no options for connecting, so their help leaves these out.
    """
    parser = argparse.ArgumentParser(add_help=False, argument_default=argparse.SUPPRESS)
    general = parser.add_argument_group("all commands")
    general.add_argument(
        "-y", "--yes", action="store_true", help="accept the plan without asking (REDISCLI_CLUSTER_YES=1)"
    )
    general.add_argument(
        "--verbose", action="store_true", help="print details, and use redis-cli's output format even on a terminal"
    )
    general.add_argument("--no-hints", action="store_true", help="do not suggest next steps")
    group = parser.add_argument_group("connecting")

    def add(*flags: str, help: str, **details: Any) -> None:
        group.add_argument(*flags, help=help if connects else argparse.SUPPRESS, **details)

    add("-a", "--pass", dest="password", metavar="PASSWORD", help="password (or set REDISCLI_AUTH)")
    add("--user", metavar="NAME", help="ACL user to log in as; needs a password")
    if connects:
        add(
            "-u", action=_UrlAction, dest="url", metavar="URL", help="redis://user:password@host:port; rediss:// is TLS"
        )
    add("--askpass", action="store_true", help="ask for the password")
    add("--no-auth-warning", action="store_true", help="no warning about -a")
    add("--tls", action="store_true", help="connect to all nodes with TLS")
    for option, (value, explanation) in TLS_VALUES.items():
        add(option, metavar=value, help=explanation)
    add("--insecure", action="store_true", help="accept any certificate")
    add("-e", "--raw", "--no-raw", action="store_true", help="no effect, as with redis-cli --cluster")
    return parser


def _create_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--replicas", type=int, default=0, metavar="N", help="replicas per master (default 0)")


def _owners_option(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--search-multiple-owners", action="store_true", help="also look for slots that have keys on several masters"
    )


def _key_options(
    parser: argparse.ArgumentParser, replace_help: str = "overwrite keys that have a different value on the target"
) -> None:
    parser.add_argument(
        "--timeout", type=int, default=60_000, metavar="MS", help="timeout for each MIGRATE (default 60000)"
    )
    parser.add_argument("--pipeline", type=int, default=10, metavar="N", help="keys per MIGRATE (default 10)")
    parser.add_argument("--replace", action="store_true", help=replace_help)


def _move_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--key-by-key", action="store_true", help="use MIGRATE instead of atomic slot migration")
    parser.add_argument("--use-atomic-slot-migration", action="store_true", help=argparse.SUPPRESS)  # The default.
    _key_options(parser)


def _fix_options(parser: argparse.ArgumentParser) -> None:
    _owners_option(parser)
    parser.add_argument(
        "--fix-with-unreachable-masters",
        "--fix-with-unreachable-primaries",
        action="store_true",
        help="reassign the slots of unreachable masters, losing their keys",
    )
    _key_options(parser, replace_help="no effect: fix always keeps the value that clients see")


def _slot_count(text: str) -> int:
    if re.fullmatch(r"\d+([-,]\d+)+", text):
        raise argparse.ArgumentTypeError(f"it takes a number of slots. Instead of it and --from, use --ranges {text}")
    return int(text)


def _reshard_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--from", dest="from_", metavar="NODES", help="source masters: comma-separated ids or host:port, or all"
    )
    parser.add_argument("--to", metavar="NODE", help="target master: id or host:port")
    parser.add_argument("--slots", type=_slot_count, metavar="N", help="number of slots to move")
    parser.add_argument("--ranges", metavar="SLOTS", help="slots such as 0-99,120, instead of --slots and --from")
    _move_options(parser)


def _rebalance_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--use-empty-masters", "--use-empty-primaries", action="store_true", help="include masters that have no slots"
    )
    parser.add_argument("--simulate", action="store_true", help="only show what would be moved")
    parser.add_argument(
        "--weight", nargs="+", action="extend", metavar="NODE=W", help="weight of a master (default 1; 0 empties it)"
    )
    parser.add_argument(
        "--threshold", type=float, default=2.0, metavar="PERCENT", help="ignore imbalances below this (default 2)"
    )
    parser.add_argument(
        "--by", choices=("slots", "keys", "memory", "requests"), default="slots", help="what to balance (default slots)"
    )
    _move_options(parser)


def _del_node_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--move-slots", action="store_true", help="give its slots to the other masters first")
    _move_options(parser)


def _switchover_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--spread",
        action="store_true",
        help="spread the masters evenly over the zones or, without zones, over the hosts",
    )


def _shrink_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--replicas", type=int, metavar="N", help="replicas of each shard (default: cluster-replicas)")
    parser.add_argument("--simulate", action="store_true", help="only show the plan")
    parser.add_argument("--ignore-maxmemory", action="store_true", help="continue even if nodes may have to evict keys")
    _move_options(parser)


def _add_node_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--slave", "--replica", action="store_true", help="replicate the master with the fewest replicas"
    )
    parser.add_argument(
        "--master-id", "--primary-id", metavar="NODE", help="add it as a replica of this master: id or host:port"
    )
    parser.add_argument("--primaries-id", dest="master_id", help=argparse.SUPPRESS)  # As in valkey-cli's help.


def _doctor_options(parser: argparse.ArgumentParser) -> None:
    text = f"fail if a certificate expires within N days (default {CERTIFICATE_DAYS})"
    parser.add_argument("--certificate-days", type=int, default=CERTIFICATE_DAYS, metavar="N", help=text)
    text = (
        "fail if backup --follow has not recently recorded a restore point in DIR. Only Redis and Valkey need this "
        "option, because Hashslot nodes report the age of the last restore point themselves"
    )
    parser.add_argument("--backup", metavar="DIR", help=text)


def _backup_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--follow", action="store_true", help="keep running, and record all writes for restore --at")
    text = f"with --follow: how far back a restore can go (default {KEEP_DAYS})"
    parser.add_argument("--keep-days", type=float, metavar="DAYS", help=text)
    parser.add_argument("--keep", type=int, metavar="N", help="save into a new subdirectory of DIR and keep the last N")
    parser.add_argument(
        "--allow-shrink",
        action="store_true",
        help="let --keep delete old backups even if the new one has far fewer keys",
    )
    parser.add_argument("--pause", type=int, metavar="MS", help="maximum write pause (default 80)")
    parser.add_argument("--no-users", action="store_true", help="do not save users")


def _history_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--failovers", action="store_true", help="list only the failovers")


def _monitor_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--heartbeats", action="store_true", help="also show routine messages, with their gossip")
    parser.add_argument("--duration", type=int, metavar="SECONDS", help="stop after this time (default: at Ctrl-C)")


def _hotkeys_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--duration", type=int, default=5, metavar="SECONDS", help="how long to sample (default 5)")
    add("--count", type=int, default=10, metavar="N", help="keys to list, at most 64 (default 10)")
    add("--by", choices=("cpu", "net"), default="cpu", help="rank by CPU time or network bytes (default cpu)")
    add("--replace", action="store_true", help="discard the results that an earlier HOTKEYS session has left")


def _ranking_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--count", type=int, default=10, metavar="N", help="rows to list, at most 1000 (default 10)")


def _shutdown_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--wait", type=int, default=60, metavar="SECONDS", help="time to wait for migrations and replicas (default 60)"
    )
    parser.add_argument("--allow-unsaved", action="store_true", help="stop even if settings or users are unsaved")


def _rolling_restart_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--command", dest="shell_command", default="", metavar="TEXT", help="shell command that restarts one node")
    add(
        "--continue",
        dest="continues",
        action="store_true",
        help="continue an unfinished run that was started from a terminal on this machine",
    )
    add("--resume", metavar="STATE", help="for scripts: continue an unfinished run, from the STATE that it printed")
    add("--wait", type=int, default=600, metavar="SECONDS", help="time for a node to return and sync (default 600)")
    add("--allow-unsaved", action="store_true", help="restart even if that undoes changes to settings or users")


def _hand_over_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--allow-differences",
        action="store_true",
        help="continue even if a new node has different users or settings, lacks commands, or has too little memory",
    )
    parser.add_argument("--simulate", action="store_true", help="only run the checks, and show the plan")


def _copy_config_options(parser: argparse.ArgumentParser) -> None:
    for flag, what in (("--setting", "directive"), ("--acl-user", "user"), ("--library", "function library")):
        parser.add_argument(flag, action="append", default=[], metavar="NAME", help=f"a {what} to copy; repeatable")


def _restore_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add(
        "--at",
        metavar="TIME",
        help="if backup --follow wrote DIR: the time to restore, such as 2027-01-31T14:04:59Z, or latest",
    )
    add("--list", action="store_true", help="show the periods that --at can restore; takes DIR and no address")
    text = "with --list: show the last restore point before each write with this command or key name; repeatable"
    add("--find", action="append", default=[], metavar="NAME", help=text)
    add("--slots", metavar="SLOTS", help="only the keys of slots such as 0-99,120")
    add("--match", action="append", default=[], metavar="PATTERN", help="only keys that match, as in SCAN; repeatable")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--missing", action="store_true", help="write only the keys that the target lacks")
    mode.add_argument("--overwrite", action="store_true", help="overwrite existing keys, and keep all others")
    mode.add_argument(
        "--replace", action="store_true", help="first delete the target's keys: all, or those of --slots and --match"
    )
    add(
        "--offline",
        action="store_true",
        help="put FILE into DIR, the directory of a stopped node, so that the node and its replicas start from FILE; "
        "takes no address",
    )
    add("--dbfilename", metavar="NAME", help="with --offline: file name of the node's snapshot (default dump.rdb)")
    add("--skip-unreadable", action="store_true", help="report and skip corrupt files and values that cannot be loaded")
    add(
        "--check",
        action="store_true",
        help="only run the checks, and show the plan; without an address, only verify the files",
    )
    users = parser.add_mutually_exclusive_group()
    users.add_argument(
        "--users",
        action="store_true",
        help="create the users that the target lacks, even if they may have been deleted on purpose",
    )
    users.add_argument("--no-users", action="store_true", help="do not create users")


def _source_login_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--from-user", metavar="NAME", help="ACL user at the source")
    parser.add_argument("--from-pass", metavar="PASSWORD", help="password of the source")
    parser.add_argument("--from-askpass", action="store_true", help="ask for the password of the source")


def _compare_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--replicas", action="store_true", help="with one address: compare each replica with its master"
    )
    _source_login_options(parser)


def _import_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--from", dest="from_", metavar="SOURCE", help="a server or a node of a cluster: host:port or a URL")
    add("--copy", action="store_true", help="no effect: the source always keeps its keys")
    add("--replace", action="store_true", help="overwrite keys that have a different value on the target")
    _source_login_options(parser)
    add(
        "--all-databases",
        action="store_true",
        help="import each database of a standalone source into the database of the same number",
    )
    add("--no-functions", action="store_true", help="do not import function libraries")
    add("--timeout", type=int, default=60_000, metavar="MS", help="timeout for each reply (default 60000)")


def _call_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--only-masters", "--only-primaries", action="store_true", help="skip replicas")
    parser.add_argument("--only-replicas", action="store_true", help="skip masters")


def _watch_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--web", action="store_true", help="show it in a browser instead of this terminal")
    parser.add_argument(
        "--bind", default="127.0.0.1", metavar="HOST", help="with --web: address to listen on (default 127.0.0.1)"
    )
    parser.add_argument(
        "--port", type=int, default=8000, metavar="N", help="with --web: port to listen on (default 8000)"
    )


def _local_options(parser: argparse.ArgumentParser) -> None:
    port = os.environ.get("HASHSLOT_PORT") or "7000"  # run sets it for its program.
    parser.add_argument(
        "-p", "--port", type=int, default=port, metavar="N", help="first port of the servers (default 7000)"
    )
    parser.add_argument("--json", action="store_true", help="print the result as JSON")


def _free_port_option(parser: argparse.ArgumentParser) -> None:
    text = "first port of the servers (default: free ports)"
    parser.add_argument("-p", "--port", type=int, default=0, metavar="N", help=text)


def _set_options(parser: argparse.ArgumentParser) -> None:
    kinds = parser.add_mutually_exclusive_group()
    for kind, text in (
        ("cluster", "a cluster (default)"),
        ("sentinel", "a master with replicas and Sentinels"),
        ("shard", "one durable shard, whose nodes also have a plain port: a port for standalone clients"),
        ("single", "one server"),
    ):
        kinds.add_argument(f"--{kind}", dest="kind", action="store_const", const=kind, help=text)
    add = parser.add_argument
    add("--masters", type=int, metavar="N", help="masters of the cluster (default 3)")
    add("--replicas", type=int, metavar="N", help="replicas per master (default 1; 2 with --sentinel and --shard)")
    add("--sentinels", type=int, metavar="N", help="Sentinels (default 3)")
    add("--service-name", metavar="NAME", help="name by which Sentinels know the master (default mymaster)")
    add("--sentinel-port", type=int, metavar="N", help="first port of the Sentinels (default: after the replicas)")
    add("--sentinel-password", metavar="PASSWORD", help="password of the Sentinels")
    add("--plain-port", type=int, metavar="N", help="with --shard: first plain port (default: after the replicas)")
    add("-a", "--pass", "--password", dest="password", help="password of masters and replicas")
    add("--user", dest="username", metavar="NAME", help="the ACL user who has the password of --password")
    add("--tls", action="store_const", const=True, help="encrypt all connections, with new certificates")
    add("--unix-socket", action="store_const", const=True, help="with --single: REDIS_URL names a Unix socket")
    add("--server", metavar="PROGRAM", help="hashslot (default), redis-server, valkey-server or a path")
    add("--version", help="compatibility mode: redis-7.0 (default), redis-8.0 or valkey-9.1")
    add(
        "--strict",
        action="store_const",
        const=True,
        help="accept only the commands and options of the server that --version names",
    )
    text = "the servers' failover-behavior: hashslot (default in a cluster), no-handover or redis"
    add("--failover-behavior", metavar="NAME", help=text)
    add(
        "--control-port",
        type=int,
        metavar="N",
        help="port that accepts commands such as kill and heal from a Redis client (default: a free port)",
    )
    add(
        "--bind",
        metavar="IP",
        help="address to listen on (default 127.0.0.1); an address other than loopback needs --password",
    )
    add("--announce", metavar="HOST", help="address that the servers give to clients; needed with --bind 0.0.0.0")
    add("--directory", metavar="DIR", help="keep the data in DIR after the servers stop (default: delete it)")
    add("--set", action="append", metavar="NAME=VALUE", help="a directive of redis.conf for all servers")
    parser.set_defaults(no_auth_warning=True)


def _option(flag: str, text: str, **details: Any) -> _AddOptions:
    return lambda parser: parser.add_argument(flag, help=text, **details)


_BY_KEY = _option("--key", "choose the node by a key that it holds", dest="node_of", metavar="KEY")
_PAUSED_BY_KEY = _option("--key", "choose the paused server that was this key's master", dest="node_of", metavar="KEY")
_STOPPED_BY_KEY = _option(
    "--key",
    "choose the killed or paused server that was this key's master, or else the key's current master",
    dest="node_of",
    metavar="KEY",
)
_UNNOTICED = _option(
    "--unnoticed",
    "do not tell the other nodes, so that they detect the fault by timeout",
    dest="noticed",
    action="store_false",
)
_NOTICED = _option("--noticed", "tell the other nodes at once, so that a replica takes over", action="store_true")
_REAL = _option("--real", "kill the master, and wait until the other nodes detect that", action="store_true")
_TO = _option("--to", "target master", metavar="NODE")
_AGAIN = _option("--back-and-forth", "keep moving it until 'heal'", action="store_true")
_NEXT = (
    _option("--count", "number of commands to affect (default 1)", type=int, metavar="N"),
    _option("--command", "affect only this command", dest="only_command", metavar="NAME"),
    _option("--key", "affect only commands with this key", dest="only_key", metavar="KEY"),
    _option("--node", "the server (default: the master of the key, or the only master)"),
)


def _local(
    synopsis: str, summary: str, example: str, *options: _AddOptions, more: str = "", deletes_data: bool = False
) -> Command:
    """Describe a command for servers on this machine."""
    options = options if _free_port_option in options else (*options, _local_options)
    return Command(
        synopsis, summary, example, *options, more=more, has_json=False, is_local=True, deletes_data=deletes_data
    )


COMMANDS: dict[str, Command] = {
    "create": Command(
        "host1:port1 ... hostN:portN",
        "create a cluster from empty nodes",
        "create --replicas 1 127.0.0.1:7000 127.0.0.1:7001 127.0.0.1:7002 127.0.0.1:7003 127.0.0.1:7004 127.0.0.1:7005",
        _create_options,
        at_least=1,
        more="The nodes must run in cluster mode, have no keys or slots, and know only each other. Where\n"
        "possible, replicas are placed on different hosts from their masters.\n"
        "A cluster normally needs three masters. With --replicas 2 or more, you can also create one with only one\n"
        "or two masters. Its shards then get durable-writes yes, so that each shard elects its own master.",
    ),
    "check": Command(
        _CONTACT, "check that every slot is covered and all nodes agree", "check 127.0.0.1:7000", _owners_option
    ),
    "info": Command(_CONTACT, "show every node with its role, slots, keys and state", "info 127.0.0.1:7000"),
    "watch": Command(
        _CONTACT,
        "show slots, nodes, load and failovers live",
        "watch 127.0.0.1:7000",
        _watch_options,
        has_json=False,
        more="Also accepts a Sentinel's address. Needs Textual, and prints the command that installs it.",
    ),
    "reshard": Command(
        _CONTACT,
        "move slots between masters while clients write",
        "reshard 127.0.0.1:7000 --from all --to 127.0.0.1:7001 --slots 1000 --yes",
        _reshard_options,
        more="Prompts for missing options. Ctrl-C stops without leaving a slot open, and prints how to resume.",
    ),
    "rebalance": Command(
        _CONTACT,
        "give every master its share of the slots",
        "rebalance 127.0.0.1:7000 --use-empty-masters",
        _rebalance_options,
    ),
    "fix": Command(_CONTACT, "repair open and uncovered slots", "fix 127.0.0.1:7000", _fix_options, deletes_data=True),
    "doctor": Command(
        _CONTACT,
        "diagnose problems on every node and suggest fixes",
        "doctor 127.0.0.1:7000",
        _doctor_options,
        more="The command reports everything that 'check' finds. It also reports masters without replicas,\n"
        "replicas that lag or share their master's host, suspected nodes, clients that hold much memory, and\n"
        "settings that a restart would undo. It compares the nodes' settings, cluster-members lists, users,\n"
        "functions and versions.\n"
        "Any problem that currently makes a node refuse its clients is an error.\n"
        "On a standalone Hashslot server, doctor examines only such refusals, saves, memory and safety snapshots\n"
        "(the files that a server writes before it discards keys that no other node is known to have).",
    ),
    "config": Command(
        "get host:port pattern ... | set host:port name value ...",
        "show settings of all nodes, or change and save them",
        "config set 127.0.0.1:7000 maxmemory 4gb maxmemory-policy allkeys-lru",
        at_least=2,
        more="If a node refuses a value, the other nodes get their former values back. Passwords are never shown.",
    ),
    "copy-config": Command(
        "source_host:port target_host:port ...",
        "copy settings, users or functions to other nodes",
        "copy-config 127.0.0.1:7000 127.0.0.1:7006 --acl-user app",
        _copy_config_options,
        more="The targets save the changes to their files. Passwords are never shown.",
    ),
    "rolling-restart": Command(
        _CONTACT,
        "restart one node at a time, without losing a write or changing roles",
        """rolling-restart 10.0.0.1:7000 --command 'ssh "$HOST" systemctl restart "hashslot@$PORT"'""",
        _rolling_restart_options,
        more="The CLI runs the shell command of --command once for each node. The environment variables HOST, PORT,\n"
        "NODE_ID and NODE_HOSTNAME tell that shell command which node to restart.",
    ),
    "shutdown": Command(
        _CONTACT,
        "stop all nodes, preserving their roles and data",
        "shutdown 127.0.0.1:7000 --yes",
        _shutdown_options,
        deletes_data=True,
        more="Starting the nodes again restores the same cluster. If any node does not respond, cannot save or\n"
        "refuses the command, none is stopped.",
    ),
    "backup": Command(
        "host:port DIR",
        "take a point-in-time backup of the whole cluster",
        "backup 127.0.0.1:7000 backup-1",
        _backup_options,
        more="Atomically creates a directory with an RDB file for each shard, the functions, the users and a\n"
        "manifest. Also works with a standalone server.\n"
        "With --follow, it records the writes of each shard from a replica until it is stopped, and a restore\n"
        "point each second. That also works with the address of a Sentinel.",
    ),
    "history": Command(
        _CONTACT,
        "list failovers and their causes, slot migrations and membership changes",
        "history 127.0.0.1:7000 --failovers",
        _history_options,
        more="Merges the recent events of all nodes that respond. Redis and Valkey nodes do not record events.",
    ),
    "monitor": Command(
        _CONTACT,
        "print the messages on the cluster bus as they are sent",
        "monitor 127.0.0.1:7000 --heartbeats",
        _monitor_options,
        has_json=False,
        more="Shows suspicions, elections and slot claims of all nodes, and continues when a node dies.",
    ),
    "hotkeys": Command(
        _CONTACT,
        "sample all masters, and list the hottest keys with slot and node",
        "hotkeys 127.0.0.1:7000 --duration 10 --by net",
        _hotkeys_options,
        more="A master that lacks HOTKEYS, or is already tracking keys, is skipped, and the exit status is 1.",
    ),
    "bigkeys": Command(
        _CONTACT,
        "scan all masters, and list the largest keys with slot and node",
        "bigkeys 127.0.0.1:7000 --count 20",
        _ranking_options,
        _option("--by", "rank single keys, or the sums of key prefixes (default key)", choices=("key", "prefix")),
        more="Sizes are the estimates of MEMORY USAGE. A scan can miss the keys of a slot that moves meanwhile.",
    ),
    "slowlog": Command(
        _CONTACT,
        "merge the slow logs of all nodes, slowest first",
        "slowlog 127.0.0.1:7000 --count 20",
        _ranking_options,
        more="Each node logs its last slowlog-max-len commands that took longer than slowlog-log-slower-than.\n"
        "The table shortens a command to 100 characters, and --json has all that the node has logged.",
    ),
    "lost-writes": Command(
        "host:port [file ...]",
        "list lost writes, and inspect safety snapshots",
        "lost-writes 127.0.0.1:7000",
        more="After a network partition, a former master saves the writes that its successor lacks in its data\n"
        "directory. Files on this machine are found automatically; copy others here and pass their names. The\n"
        "command also compares safety snapshots with the cluster, and prints the restore command that recovers\n"
        "their keys.",
    ),
    "meet": Command("host:port new_host:new_port ...", "join nodes to a cluster", "meet 127.0.0.1:7000 127.0.0.1:7006"),
    "replicate": Command(
        "host:port master",
        "make a node the replica of a master (id or host:port)",
        "replicate 127.0.0.1:7006 127.0.0.1:7000",
        deletes_data=True,
    ),
    "add-node": Command(
        "new_host:new_port host:port",
        "add an empty node to a cluster, as master or replica",
        "add-node 127.0.0.1:7006 127.0.0.1:7000 --slave",
        _add_node_options,
        contact_index=1,
    ),
    "del-node": Command(
        "host:port node",
        "remove a node without slots (id or host:port)",
        "del-node 127.0.0.1:7000 127.0.0.1:7006",
        _del_node_options,
        deletes_data=True,
    ),
    "switchover": Command(
        "host:port [node]",
        "promote a replica, or a master's best replica, without losing a write",
        "switchover 127.0.0.1:7003",
        _switchover_options,
        more="The command acts on the node at host:port, unless you name another node by its id or address.\n"
        "With --spread, the CLI shows a plan for all shards, asks for confirmation, and promotes one replica\n"
        "at a time.",
    ),
    "shrink": Command(
        "host:port member ...",
        "remove masters or replicas, and regroup the remaining nodes into shards",
        "shrink node-0:6379 node-6 node-7",
        _shrink_options,
        deletes_data=True,
        more="Identify a member by its cluster-members entry, its host, the first label of that host, or host:port.\n"
        "Afterwards, stop the removed nodes and shorten the list. If interrupted, run the command again.",
    ),
    "hand-over": Command(
        "host:port new_host:new_port ...",
        "replace the nodes of a cluster without downtime",
        "hand-over 127.0.0.1:7000 127.0.0.1:7001=127.0.0.1:8001",
        _hand_over_options,
        deletes_data=True,
        more="Migrates a cluster between Hashslot and Redis or Valkey, to a new version, or to new machines. Pass as\n"
        "many new nodes as the cluster has, or old=new for each node to replace. The new nodes must be empty\n"
        "and run in cluster mode. The old ones redirect clients until you stop them.",
    ),
    "restore": Command(
        "host:port DIR | FILE ...",
        "load a backup or RDB files into a cluster or a single server",
        "restore 127.0.0.1:7000 backups/monday",
        _restore_options,
        deletes_data=True,
        at_least=1,
        more="The target can have any number of shards. Files, types and memory are checked before the first write.\n"
        "A target that has other keys needs --missing, --slots, --match or --replace, the last of which asks\n"
        "for confirmation on a terminal. If interrupted, run the command again.\n"
        "restore --offline DIR FILE prepares the directory of a stopped node instead.",
    ),
    "import": Command(
        _CONTACT,
        "copy the keys of another server or cluster into this one",
        "import 127.0.0.1:7000 --from 127.0.0.1:6379",
        _import_options,
        more="The source keeps its keys, unlike with redis-cli.",
    ),
    "compare": Command(
        "source [target]",
        "tell whether two data sets are equal, while clients write",
        "compare 127.0.0.1:6379 127.0.0.1:7000",
        _compare_options,
        more="Each side is host:port or the URL of a cluster or a standalone server, and one side can be a backup.\n"
        "The command names each key and function library that differs, and exits with 0 only if all are equal.",
    ),
    "set-timeout": Command(
        "host:port milliseconds", "set cluster-node-timeout on every node", "set-timeout 127.0.0.1:7000 5000"
    ),
    "call": Command(
        "host:port command arg ...",
        "send a command to every node",
        "call --only-masters 127.0.0.1:7000 CONFIG GET maxmemory",
        _call_options,
        deletes_data=True,
        at_least=2,
        more="A word that begins with two hyphens counts as an option of the CLI, even inside the Redis command, and\n"
        "an unknown option is refused. To send such a word to the nodes, put -- before the Redis command.\n"
        "A word with one hyphen, such as -1 or -c, is sent to the nodes. If you write --cluster call instead\n"
        "of 'call', the CLI takes -c and redis-cli's other options for itself, as redis-cli does.\n"
        "Two options, placed before 'call', read an argument from standard input: -x appends that argument to the\n"
        "Redis command, and -X TAG puts it in the place of the word TAG.",
    ),
    "run": _local(
        "-- program ...",
        "run a program against temporary servers",
        "run --cluster -- npm test",
        _set_options,
        _free_port_option,
        more="The program finds the servers through REDIS_URL and other variables, and its exit status is returned.",
    ),
    "up": _local(
        "",
        "start a cluster, a master with Sentinels, a durable shard, or one server",
        "up --masters 3 --replicas 1 --port 7000",
        _set_options,
        more="The servers keep running until 'down', and running 'up' again restarts any that were killed. Use\n"
        "--port 0 to choose free ports.",
    ),
    "status": _local(
        "",
        "show the role of each server",
        "status --json",
        more="With an address, as in 'status 10.0.0.1:7000', it shows the table of any cluster, and takes the options\n"
        "of 'info'.",
    ),
    "reset": _local("", "delete all data, clear all faults, and restore the initial roles", "reset", deletes_data=True),
    "down": _local("", "stop the servers", "down", deletes_data=True),
    "kill": _local(
        "[node]",
        "kill a server, as in a crash",
        "kill --key order:17",
        _BY_KEY,
        _UNNOTICED,
        deletes_data=True,
        more="Identify a node by its port, its address, or the role it started in, such as master-2.",
    ),
    "pause": _local("[node]", "suspend a server, leaving its connections open", "pause 7001", _BY_KEY, _NOTICED),
    "resume": _local("[node]", "resume a paused server", "resume 7001", _PAUSED_BY_KEY),
    "restart": _local(
        "[node]", "restart a running or killed server", "restart 7001", _STOPPED_BY_KEY, deletes_data=True
    ),
    "partition": _local(
        "node,node ...",
        "create a network partition between servers",
        "partition 7000,7003",
        _UNNOTICED,
        more="Each argument is one group of nodes, and the remaining nodes form another. Clients can still reach all\n"
        "of them.",
    ),
    "delay": _local("[node] milliseconds", "add latency to a server's replies", "delay 7001 200", _BY_KEY),
    "refuse": _local("[node]", "make a server refuse its clients", "refuse 7001", _BY_KEY),
    "loading": _local("[node]", "make a server reply LOADING", "loading 7001", _BY_KEY),
    "read-only": _local("[node]", "make a server reply READONLY to writes", "read-only 7001", _BY_KEY),
    "out-of-memory": _local("[node]", "make a server reply OOM to writes", "out-of-memory 7001", _BY_KEY),
    "lag": _local("[node]", "stop a replica from applying writes", "lag replica-1", _BY_KEY),
    "fail-over": _local("[node]", "fail a master over to its replica", "fail-over 7001", _BY_KEY, _REAL),
    "half-migrate": _local("key", "move half of a key's slot, so that clients get ASK", "half-migrate order:17", _TO),
    "move-slot": _local("key", "move a key's slot to another master", "move-slot order:17", _TO, _AGAIN),
    "without-quorum": _local("[node]", "make one node or all nodes reply CLUSTERDOWN", "without-quorum", _BY_KEY),
    "lose-reply": _local(
        "", "execute the next write, but disconnect before replying", "lose-reply --key order:17", *_NEXT
    ),
    "fail-next": _local("[error]", "refuse the next commands", "fail-next TRYAGAIN --count 3 --key order:17", *_NEXT),
    "slow-next": _local(
        "milliseconds", "delay the replies to the next commands", "slow-next 2000 --key order:17", *_NEXT
    ),
    "heal": _local("", "clear all faults, without restarting killed servers", "heal"),
    "advance": _local(
        "seconds", "move the servers' clocks forward, so that keys expire", "advance 3600", deletes_data=True
    ),
    "record": _local("start|show|stop", "list the commands that clients send", "record show --json"),
}

COMMAND_GROUPS: dict[str, tuple[str, ...]] = {
    "Create a cluster and change its nodes": ("create", "add-node", "del-node", "meet", "replicate"),
    "Choose the masters": ("switchover",),
    "Shrink a cluster, or replace its nodes": ("shrink", "hand-over"),
    "Inspect a cluster": ("info", "check", "doctor", "watch", "history", "monitor"),
    "Find out why it is slow": ("slowlog", "hotkeys", "bigkeys"),
    "Move slots": ("reshard", "rebalance"),
    "Repair after a failure": ("fix", "lost-writes"),
    "Back up and load data": ("backup", "restore", "import", "compare"),
    "Configure all nodes": ("config", "call", "set-timeout", "copy-config"),
    "Restart or stop all nodes": ("rolling-restart", "shutdown"),
    "Run local test servers": ("up", "run", "status", "reset", "down", "record"),
    "Control their clocks": ("advance",),
    "Inject process and network faults": ("kill", "restart", "pause", "resume", "partition", "delay", "refuse"),
    "Inject error replies": ("loading", "read-only", "out-of-memory", "without-quorum"),
    "Inject faults into the next commands": ("fail-next", "slow-next", "lose-reply"),
    "Inject failovers, lag and slot migrations": ("fail-over", "lag", "move-slot", "half-migrate"),
    "Clear faults": ("heal",),
}
"""The headings of the help, with their commands. Each command belongs to exactly one group."""
