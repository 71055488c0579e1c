"""Checks the options of ``backup --follow``, ``restore --list`` and ``restore --at``, and runs the command."""

from __future__ import annotations

import argparse
import contextlib
from collections.abc import Iterator, Sequence

from cluster.admin.address import Address
from cluster.admin.cli_context import Context
from cluster.admin.command_table import KEEP_DAYS
from cluster.admin.connection import read_info
from cluster.admin.continuous.format_file import is_archive
from cluster.admin.errors import UsageError
from cluster.base.shell_commands import Placeholder, as_argument, cli_command


def run_follow(context: Context, contact: Address, path: str, arguments: argparse.Namespace) -> bool:
    from cluster.admin.continuous.follower import follow  # noqa: PLC0415 - Each command loads only its own modules.

    if not arguments.follow:
        raise UsageError("[ERR] --keep-days needs --follow. Without it, --keep counts backups.")
    if arguments.keep is not None or arguments.allow_shrink:
        raise UsageError("[ERR] --follow keeps a number of days. Give it with --keep-days.")
    if arguments.pause is not None:
        raise UsageError("[ERR] --follow never pauses writes. Leave out --pause.")
    days = KEEP_DAYS if arguments.keep_days is None else arguments.keep_days
    if not 0 < days <= 36_500:
        raise UsageError("[ERR] --keep-days must be above 0, and at most 36500.")
    if not path:
        raise UsageError("[ERR] The directory name is empty.")
    return follow(context, contact, path, days, with_users=not arguments.no_users)


def run_list(context: Context, arguments: argparse.Namespace) -> bool:
    from cluster.admin.continuous.listing import list_archive  # noqa: PLC0415

    loads = arguments.at, arguments.slots, arguments.match, arguments.missing, arguments.overwrite, arguments.replace
    if not arguments.list or len(arguments.words) != 1 or any(loads) or arguments.offline:
        usage = cli_command("restore", "--list", Placeholder("directory"), "--find", Placeholder("command or key"))
        raise UsageError(f"[ERR] --list and --find only read a directory of backup --follow: {usage}")
    return list_archive(context.console, arguments.words[0], arguments.find, verifies=arguments.check)


@contextlib.contextmanager
def restorable(
    context: Context, contact: Address | None, paths: Sequence[str], arguments: argparse.Namespace
) -> Iterator[Sequence[str]]:
    """Provide the paths for ``restore``. With ``--at``, that is a temporary backup of the restore point."""
    if arguments.at is None:
        if archives := list(filter(is_archive, paths)):
            listing = cli_command("restore", "--list", as_argument(archives[0]))
            raise UsageError(
                f"[ERR] {archives[0]} is a continuous backup, so it needs --at with a time, or --at latest.",
                f"To see what can be restored: {listing}",
            )
        yield paths
        return
    from cluster.admin.continuous.rebuild import rebuilt  # noqa: PLC0415
    from cluster.admin.continuous.times import parse_time  # noqa: PLC0415

    at_ms = parse_time(arguments.at)
    if len(paths) != 1:
        raise UsageError("[ERR] --at needs one directory of backup --follow.")
    if contact is not None:  # A wrong address or password should not show only after a long replay.
        with contextlib.closing(context):
            read_info(context.connect(contact), "server")
    with_users = not arguments.no_users and (arguments.users or not (arguments.match or arguments.missing))
    with rebuilt(context.console, paths[0], at_ms, with_users=with_users) as directory:
        yield [directory]
