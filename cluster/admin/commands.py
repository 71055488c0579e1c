"""The commands of ``redis-cluster-cli``: one function for each, called with the parsed options.

Every function returns whether the command succeeded, or raises AdminError.
Each function imports its own operation, because loading all of them takes longer than many a command.
"""

from __future__ import annotations

import argparse
import contextlib
import os
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, TypeAlias

from cluster.admin.address import Address, is_url, parse_address, parse_contact, parse_url, require_address
from cluster.admin.cli_context import Context
from cluster.admin.command_table import COMMANDS
from cluster.admin.connection import Link, call_text, info_field
from cluster.admin.console import Console
from cluster.admin.errors import NotAnAddress, Refused, ReplyError, UsageError
from cluster.admin.nodes.lookup import without_url
from cluster.admin.nodes.node_config import redis_cli
from cluster.admin.nodes.view import (
    ClusterView,
    NoClusterMode,
    load_view,
    read_nodes,
    report_absent,
    require_cluster_mode,
)
from cluster.admin.open_files import require_open_files
from cluster.base.machine import MACHINE
from cluster.base.shell_commands import Placeholder, cli_command, shell_command

if TYPE_CHECKING:
    from cluster.admin.slots.key_migration import MigrationOptions

_DIGITS_MAX: Final = 19
_INVALID_CONTACT: Final = (
    "[ERR] Invalid arguments: you need to pass either a valid address (ie. 120.0.0.1:7000) or space separated IP and "
    "port (ie. 120.0.0.1 7000)"
)

_CHANGING_KEYS: Final = ("call", "import", "restore")

_Runner: TypeAlias = Callable[[Context, argparse.Namespace], bool]
RUNNERS: Final[dict[str, _Runner]] = {}
"""The function of each command, by the command's name."""


def _runs(name: str, *, waits_for_loads: bool = False, takes_addresses: bool = False) -> Callable[[_Runner], _Runner]:
    """Declare the function of a command.

    A command that changes the cluster ``waits_for_loads``, because it would otherwise stop halfway at a loading node.
    The first word is an address, which can be a URL. So are the other words of a command that ``takes_addresses``.
    """

    def declare(runner: _Runner) -> _Runner:
        def run(context: Context, arguments: argparse.Namespace) -> bool:
            # A dry run changes nothing.
            context.waits_for_loads = waits_for_loads and not getattr(arguments, "simulate", False)
            context.assumes_yes = getattr(arguments, "yes", False)
            if name in _CHANGING_KEYS:
                _require_database_0(name, arguments)
            if any("," in word for word in arguments.words[:2]) or name == "create":
                _choose_contact(context, name, arguments)
            count = len(arguments.words) if takes_addresses else 1
            arguments.words[:count] = [without_url(context, word) for word in arguments.words[:count]]
            return runner(context, arguments)

        RUNNERS[name] = run
        return run

    return declare


def _choose_contact(context: Context, name: str, arguments: argparse.Namespace) -> None:
    """Replace a list of addresses by the first that answers. For ``create``, the list names the new nodes."""
    from cluster.admin.contacts import addresses_in, first_answering

    words, index = arguments.words, COMMANDS[name].contact_index
    if name == "create":
        words[:] = [address for word in words for address in addresses_in(word)]
        return
    names_its_node = name == "replicate" or (name == "switchover" and len(words) == 1 and not arguments.spread)
    if names_its_node and len(addresses_in(words[0])) > 1:
        raise UsageError(f"[ERR] {name} changes the role of the node at its address, so give only one.")
    words[index] = first_answering(context, words[index])


def _require_database_0(name: str, arguments: argparse.Namespace) -> None:
    """Refuse a URL that ends with another database. ``call URL/2 FLUSHDB`` would otherwise empty database 0."""
    from cluster.admin.contacts import addresses_in

    urls = [parse_url(word) for word in addresses_in(arguments.words[0]) if is_url(word)]
    for url in filter(None, (*urls, getattr(arguments, "url", None))):
        if url.database:
            raise UsageError(
                f"[ERR] The URL names database {url.database}, but {name} cannot be limited to one database. "
                "Nothing was changed."
            )


@_runs("create", waits_for_loads=True, takes_addresses=True)
def run_create(context: Context, arguments: argparse.Namespace) -> bool:
    from cluster.admin.membership.create import create_cluster, describe_plain_ports
    from cluster.slots.placement import master_count

    if arguments.replicas < 0:
        raise UsageError("[ERR] The number of replicas cannot be negative.")
    rng = MACHINE.process.new_random()
    created = create_cluster(context, arguments.words, arguments.replicas, arguments.yes, rng)
    if created:
        addresses = [address for text in arguments.words if (address := parse_address(text))]
        plain_ports = describe_plain_ports(context, addresses, master_count(len(addresses), arguments.replicas))
        _announce_cluster(context.console, addresses[0], plain_ports)
    return created


def _announce_cluster(console: Console, address: Address, plain_ports: list[Address]) -> None:
    command = shell_command("redis-cli", "-c", "-h", address.host, "-p", address.port)
    hint = console.suggestion(f" Connect with: {redis_cli(plain_ports[0]) if plain_ports else command}")
    if console.is_brief:
        console.conclude(f"The cluster is ready.{hint if console.shows_hints else ''}")
    else:
        console.hint(f"\nThe cluster is ready.{hint}")


@_runs("check")
def run_check(context: Context, arguments: argparse.Namespace) -> bool:
    from cluster.admin.inspection import check

    return check.run_check(context, _load(context, arguments), arguments.search_multiple_owners).is_healthy


@_runs("info")
def run_info(context: Context, arguments: argparse.Namespace) -> bool:
    from cluster.admin.inspection.overview import show_info

    show_info(context, _load(context, arguments), as_table=context.console.is_brief or hasattr(arguments, "is_status"))
    return True


@_runs("fix", waits_for_loads=True)
def run_fix(context: Context, arguments: argparse.Namespace) -> bool:
    from cluster.admin.slots.fix import FixOptions, fix_cluster

    options = FixOptions(
        search_multiple_owners=arguments.search_multiple_owners,
        with_unreachable_masters=arguments.fix_with_unreachable_masters,
        move=_move_options(arguments),
    )
    return fix_cluster(context, _load(context, arguments), options)


@_runs("reshard", waits_for_loads=True)
def run_reshard(context: Context, arguments: argparse.Namespace) -> bool:
    from cluster.admin.slots.reshard import ReshardRequest, reshard

    request = ReshardRequest(
        arguments.slots, arguments.to, arguments.from_, accept=arguments.yes, ranges=arguments.ranges
    )
    options = _move_options(arguments)
    request.validate()  # Before any connection, and any warning about it.
    return reshard(context, _load(context, arguments), request, options)


@_runs("rebalance", waits_for_loads=True)
def run_rebalance(context: Context, arguments: argparse.Namespace) -> bool:
    from cluster.admin.slots.rebalance import RebalanceOptions, parse_weights, rebalance

    options = RebalanceOptions(
        weights=parse_weights(arguments.weight or []),
        use_empty_masters=arguments.use_empty_masters,
        threshold_percent=arguments.threshold,
        simulate=arguments.simulate,
        by=arguments.by,
    )
    move_options = _move_options(arguments)
    return rebalance(context, _load(context, arguments), options, move_options)


@_runs("meet", waits_for_loads=True, takes_addresses=True)
def run_meet(context: Context, arguments: argparse.Namespace) -> bool:
    from cluster.admin.membership.additions import meet

    contact, *newcomers = [_address(word) for word in arguments.words]
    return meet(context, contact, newcomers)


@_runs("replicate", waits_for_loads=True)
def run_replicate(context: Context, arguments: argparse.Namespace) -> bool:
    from cluster.admin.membership.additions import replicate

    return replicate(context, _address(arguments.words[0]), arguments.words[1])


@_runs("add-node", waits_for_loads=True, takes_addresses=True)
def run_add_node(context: Context, arguments: argparse.Namespace) -> bool:
    from cluster.admin.membership.additions import add_node

    newcomer, contact = _address(arguments.words[0]), _address(arguments.words[1])
    return add_node(context, newcomer, contact, arguments.slave or bool(arguments.master_id), arguments.master_id)


@_runs("del-node", waits_for_loads=True)
def run_del_node(context: Context, arguments: argparse.Namespace) -> bool:
    from cluster.admin.membership import removal

    moving = _move_options(arguments) if arguments.move_slots else None
    return removal.run_del_node(context, _address(arguments.words[0]), arguments.words[1], moving)


@_runs("hand-over", waits_for_loads=True)
def run_hand_over(context: Context, arguments: argparse.Namespace) -> bool:
    from cluster.admin.membership.hand_over import hand_over

    view = load_view(context, _address(arguments.words[0]))
    return hand_over(context, view, arguments.words[1:], arguments.yes, arguments.allow_differences, arguments.simulate)


@_runs("switchover", waits_for_loads=True)
def run_switchover(context: Context, arguments: argparse.Namespace) -> bool:
    from cluster.admin.membership.switchover import spread, switch_over

    words = arguments.words
    if len(words) == 2 and (contact := parse_address(words[0])):
        if arguments.spread:
            raise UsageError(f"[ERR] --spread chooses the replicas itself. Leave out either --spread or {words[1]}.")
        return switch_over(context, load_view(context, contact), words[1])
    view = _load(context, arguments)
    return spread(context, view, arguments.yes) if arguments.spread else switch_over(context, view, None)


@_runs("shrink", waits_for_loads=True)
def run_shrink(context: Context, arguments: argparse.Namespace) -> bool:
    from cluster.admin.membership.shrink import ShrinkRequest, shrink

    if arguments.replicas is not None and arguments.replicas < 0:
        raise UsageError("[ERR] The number of replicas cannot be negative.")
    request = ShrinkRequest(arguments.words[1:], arguments.replicas, arguments.simulate, arguments.yes)
    return shrink(context, _address(arguments.words[0]), request, _move_options(arguments))


@_runs("restore")
def run_restore(context: Context, arguments: argparse.Namespace) -> bool:
    from cluster.admin.continuous.commands import restorable, run_list
    from cluster.admin.loading.restore import restore
    from cluster.admin.loading.restore_plan import RestoreOptions
    from cluster.admin.loading.selection import parse_slots

    first, *paths = arguments.words
    if arguments.list or arguments.find:
        return run_list(context, arguments)
    if arguments.offline or arguments.dbfilename:
        from cluster.admin.loading.restore_offline import restore_offline

        selections = arguments.slots, arguments.match, arguments.missing, arguments.overwrite, arguments.users
        if not arguments.offline or len(paths) != 1 or any(selections) or arguments.skip_unreadable or arguments.at:
            usage = cli_command("restore", "--offline", Placeholder("directory of the node"), Placeholder("file"))
            raise UsageError(f"[ERR] --offline can only restore an entire file: {usage}")
        return restore_offline(context.console, first, paths[0], arguments.dbfilename, only_checks=arguments.check)
    options = RestoreOptions(
        replace=arguments.replace,
        only_checks=arguments.check,
        users=arguments.users if arguments.users or arguments.no_users else None,
        slots=None if arguments.slots is None else parse_slots(arguments.slots),
        patterns=tuple(map(os.fsencode, arguments.match)),
        only_missing=arguments.missing,
        overwrites=arguments.overwrite,
        skips_unreadable=arguments.skip_unreadable,
        accept=getattr(arguments, "yes", False),
    )
    if arguments.check and (MACHINE.files.exists(first) or parse_address(first) is None):
        contact, paths = None, arguments.words
    elif not paths:
        usage = cli_command("restore", Placeholder("host:port"), Placeholder("backup"))
        raise UsageError(f"[ERR] Give a node and a backup: {usage}")
    else:
        contact = _address(first)
    with restorable(context, contact, paths, arguments) as files:
        return restore(context, contact, files, options)


@_runs("import")
def run_import(context: Context, arguments: argparse.Namespace) -> bool:
    from cluster.admin.contacts import first_running
    from cluster.admin.loading import importing

    arguments.from_ = arguments.from_ and first_running(context, arguments.from_)
    contact, options = _contact(arguments), importing.parse_options(arguments, context.credentials)
    try:
        return importing.import_keys(context, contact, options)
    except ReplyError as error:
        if error.address == options.source and error.text.startswith(("NOAUTH", "WRONGPASS", "ERR AUTH")):
            error.hint = "The source has its own login: --from-askpass or --from-pass, and --from-user."
        raise


def run_compare(context: Context, arguments: argparse.Namespace) -> bool:
    from cluster.admin.comparing.command import compare
    from cluster.admin.contacts import first_running

    arguments.words[:] = [first_running(context, word) for word in arguments.words]
    return compare(context, arguments)


RUNNERS["compare"] = run_compare  # Each of its URLs has its own login and database.


@_runs("watch")
def run_watch(context: Context, arguments: argparse.Namespace) -> bool:
    from cluster.admin.watch.live_model import LiveModel
    from cluster.admin.watch.live_sentinels import SentinelModel

    contact = _contact(arguments)
    model = SentinelModel(contact) if _is_sentinel(context, contact) else LiveModel(contact)
    context.close()  # The view would count this connection as a client.
    try:
        from cluster.admin.watch.live_poller import Poller, watch

        reports = watch(model, Poller(context.credentials))
        if arguments.web:
            from cluster.admin.watch.live_web import serve  # Textual is optional.

            serve(context.console, contact, reports, arguments.bind, arguments.port)
        elif not context.console.has_screen:
            import asyncio

            from cluster.admin.watch.live_lines import print_reports

            asyncio.run(print_reports(context.console, reports))
        else:
            from cluster.admin.watch.live_screen import LiveView  # Textual is optional.

            LiveView(reports).run()
    except ModuleNotFoundError as error:
        if (error.name or "").partition(".")[0] not in ("textual", "textual_serve", "rich", "aiohttp"):
            raise
        from cluster.admin.watch.installing import install_command

        raise Refused(f"[ERR] The live view needs Textual. Install it with: {install_command()}") from None
    return True


def _is_sentinel(context: Context, contact: Address) -> bool:
    """Return whether the contact is a Sentinel. Raises Refused if it is not a node of a cluster either."""
    try:
        link = context.connect(contact)
    except ReplyError:
        # Often only the masters and replicas of a Sentinel set have a password.
        anonymous = context.credentials._replace(password=None, user=None)
        with contextlib.closing(context.open_link(contact, anonymous)) as link:
            if _has_sentinel_info(link):
                return True
        raise
    if _has_sentinel_info(link):
        return True
    require_cluster_mode(link)
    with contextlib.suppress(ReplyError):  # The view can wait for a node that is loading.
        require_open_files(len(read_nodes(link)))
    return False


def _has_sentinel_info(link: Link) -> bool:
    try:
        return info_field(call_text(link, "INFO"), "sentinel_masters") is not None
    except ReplyError:
        return False


@_runs("set-timeout", waits_for_loads=True)
def run_set_timeout(context: Context, arguments: argparse.Namespace) -> bool:
    from cluster.admin.inspection.config import set_node_timeout

    contact, timeout_text = _address(arguments.words[0]), arguments.words[1]
    # No timeout has more digits than 64 bits, and Python refuses to read thousands of them.
    if not (timeout_text.isascii() and timeout_text.isdecimal()) or len(timeout_text) > _DIGITS_MAX:
        raise UsageError(f"[ERR] Not a number of milliseconds: {timeout_text}")
    return set_node_timeout(context, load_view(context, contact), int(timeout_text))


@_runs("doctor")
def run_doctor(context: Context, arguments: argparse.Namespace) -> bool:
    from cluster.admin.inspection import doctor

    if arguments.certificate_days < 0:
        raise UsageError("[ERR] The number of days cannot be negative.")
    backup = None
    if arguments.backup is not None:
        from cluster.admin.continuous.health import read_health

        backup = read_health(arguments.backup)
    try:
        view = _load(context, arguments)
    except NoClusterMode:
        link = context.connect(_contact(arguments))
        info = call_text(link, "INFO")
        if not (info_field(info, "hashslot_version") or backup) or not info_field(info, "role"):
            raise
        return doctor.run_standalone_doctor(context, link, info, backup)
    return doctor.run_doctor(context, view, arguments.certificate_days, backup)


@_runs("backup")
def run_backup(context: Context, arguments: argparse.Namespace) -> bool:
    if arguments.follow or arguments.keep_days is not None:
        from cluster.admin.continuous.commands import run_follow

        return run_follow(context, _address(arguments.words[0]), arguments.words[1], arguments)
    from cluster.admin.backups.backup import back_up

    if arguments.pause is not None and not 10 <= arguments.pause <= 60_000:
        raise UsageError("[ERR] The pause must be between 10 and 60000 milliseconds.")
    if arguments.keep is not None and arguments.keep < 1:
        raise UsageError("[ERR] --keep must be at least 1.")
    if arguments.allow_shrink and arguments.keep is None:
        raise UsageError("[ERR] --allow-shrink needs --keep.")
    contact, path = _address(arguments.words[0]), arguments.words[1]
    return back_up(
        context, contact, path, arguments.pause, not arguments.no_users, arguments.keep, arguments.allow_shrink
    )


@_runs("history")
def run_history(context: Context, arguments: argparse.Namespace) -> bool:
    from cluster.admin.inspection.history import show_history

    return show_history(context, _contact(arguments), only_failovers=arguments.failovers)


@_runs("monitor")
def run_monitor(context: Context, arguments: argparse.Namespace) -> bool:
    from cluster.admin.inspection.bus_monitor import Monitor

    seconds = arguments.duration
    if seconds is not None and seconds < 1:
        raise UsageError("[ERR] --duration must be at least 1 second.")
    Monitor(context, with_heartbeats=arguments.heartbeats).run(_contact(arguments), seconds and 1000 * seconds)
    return True


@_runs("hotkeys")
def run_hotkeys(context: Context, arguments: argparse.Namespace) -> bool:
    from cluster.admin.inspection.hot_keys import show_hot_keys

    seconds, count = arguments.duration, _count(arguments, 64)
    if not 1 <= seconds <= 1_000_000:
        raise UsageError("[ERR] --duration must be between 1 and 1000000 seconds.")
    view = load_view(context, _contact(arguments))
    return show_hot_keys(context, view, by=arguments.by, seconds=seconds, count=count, replace=arguments.replace)


@_runs("bigkeys")
def run_bigkeys(context: Context, arguments: argparse.Namespace) -> bool:
    from cluster.admin.inspection.big_keys import show_big_keys, show_big_prefixes

    count = _count(arguments, 1000)
    return (show_big_prefixes if arguments.by == "prefix" else show_big_keys)(context, _load(context, arguments), count)


@_runs("slowlog")
def run_slowlog(context: Context, arguments: argparse.Namespace) -> bool:
    from cluster.admin.inspection.slow_log import show_slow_log

    count = _count(arguments, 1000)
    return show_slow_log(context, _load(context, arguments), count)


@_runs("config", waits_for_loads=True)
def run_config(context: Context, arguments: argparse.Namespace) -> bool:
    from cluster.admin.inspection.config import set_settings, show_settings

    contact, *words = arguments.words
    view = load_view(context, _address(contact))
    return set_settings(context, view, words) if arguments.action == "set" else show_settings(context, view, words)


@_runs("copy-config", waits_for_loads=True, takes_addresses=True)
def run_copy_config(context: Context, arguments: argparse.Namespace) -> bool:
    from cluster.admin.inspection.copy_config import copy_config

    source, *targets = [_address(word) for word in arguments.words]
    return copy_config(context, source, targets, arguments.setting, arguments.acl_user, arguments.library)


@_runs("shutdown")
def run_shutdown(context: Context, arguments: argparse.Namespace) -> bool:
    from cluster.admin.membership.shutdown import shut_down

    wait_ms = _wait_ms(arguments)
    return shut_down(context, _load(context, arguments), arguments.yes, wait_ms, arguments.allow_unsaved)


@_runs("rolling-restart")
def run_rolling_restart(context: Context, arguments: argparse.Namespace) -> bool:
    from cluster.admin.membership.rolling_restart import RollingRestart
    from cluster.admin.membership.rolling_restart_plan import Progress

    if not arguments.shell_command.strip():
        raise UsageError("[ERR] Give the shell command that restarts one node with --command.")
    progress = Progress(()) if arguments.resume is None else Progress.parse(arguments.resume)
    restart = RollingRestart(context, arguments.shell_command, _wait_ms(arguments), arguments.allow_unsaved, progress)
    return restart.run(_contact(arguments), arguments.yes, continues=arguments.continues)


@_runs("lost-writes")
def run_lost_writes(context: Context, arguments: argparse.Namespace) -> bool:
    from cluster.admin.recovery.lost_writes import list_lost_writes

    contact, *paths = arguments.words
    list_lost_writes(context, _address(contact), paths)
    return True


@_runs("call")
def run_call(context: Context, arguments: argparse.Namespace) -> bool:
    from cluster.admin.inspection.overview import call_everywhere

    view = load_view(context, _address(arguments.words[0]))
    only_masters, only_replicas = arguments.only_masters, arguments.only_replicas
    report_absent(context, view, masters=not only_replicas, replicas=not only_masters)
    return call_everywhere(
        context,
        view,
        arguments.words[1:],
        lambda node: not (only_masters and node.is_replica) and not (only_replicas and node.is_master),
    )


def _load(context: Context, arguments: argparse.Namespace) -> ClusterView:
    return load_view(context, _contact(arguments))


def _count(arguments: argparse.Namespace, most: int) -> int:
    if not 1 <= arguments.count <= most:
        raise UsageError(f"[ERR] --count must be between 1 and {most}.")
    return int(arguments.count)


def _contact(arguments: argparse.Namespace) -> Address:
    contact = parse_contact(arguments.words)
    if contact is None:
        raise NotAnAddress(_INVALID_CONTACT, " ".join(arguments.words))
    return contact


def _address(text: str) -> Address:
    return require_address(text, _INVALID_CONTACT)


def _wait_ms(arguments: argparse.Namespace) -> int:
    if not 0 <= arguments.wait < 10**9:
        raise UsageError(f"[ERR] Not a number of seconds to wait: {arguments.wait}")
    return int(arguments.wait) * 1000


def _move_options(arguments: argparse.Namespace) -> MigrationOptions:
    from cluster.admin.slots.key_migration import MigrationOptions

    if arguments.timeout < 1:
        raise UsageError("[ERR] The timeout must be at least 1 millisecond.")
    if arguments.pipeline < 1:
        raise UsageError("[ERR] The pipeline must be at least 1 key.")
    key_by_key = getattr(arguments, "key_by_key", False)
    return MigrationOptions(
        arguments.timeout,
        arguments.pipeline,
        arguments.replace,
        key_by_key,
        getattr(arguments, "ignore_maxmemory", False),
    )
