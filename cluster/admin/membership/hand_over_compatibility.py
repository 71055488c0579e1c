"""Whether the clients of an old node still work with its replacement: compatibility modes, and the commands in use."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from cluster.admin.connection import Link, call, call_optional, read_info
from cluster.admin.errors import ReplyError
from cluster.admin.nodes.versions import is_hashslot, release, version_text

_STATISTIC: Final = re.compile(r"calls=(\d+).*?(?:failed_calls=(\d+)|$)")
_NOT_OF_APPLICATIONS: Final = frozenset((b"@admin", b"@connection"))
"""Client libraries try commands such as CLIENT SETINFO, and accept an error."""
_SENT_BY_THE_CLI: Final = ("cluster|", "ft._", "hpttl")
_SCRIPTS: Final = frozenset(("eval", "eval_ro", "evalsha", "evalsha_ro", "fcall", "fcall_ro"))
_FIRST_LIKE_REDIS_8: Final = (7, 2)


def lost_compatibility(old: Link, before: Mapping[str, str], new: Link, after: Mapping[str, str]) -> Iterator[str]:
    """Describe what clients lose, as the ends of sentences about the new node. ``before`` and ``after`` are INFO."""
    if (is_hashslot(before), version_text(before)) == (is_hashslot(after), version_text(after)):
        return
    used = _used_commands(old)
    if mode := lost_mode(before, after, has_run_scripts=not _SCRIPTS.isdisjoint(used)):
        yield mode
    try:
        if names := _unknown_commands(used, old, new):
            yield f"lacks commands that clients have sent to {old.address} since its last CONFIG RESETSTAT: {names}"
    except ReplyError as error:
        if error.is_temporary:
            raise
        yield f"may lack commands that clients use, because {error.address} refuses COMMAND INFO: {error.reason}"


def lost_mode(before: Mapping[str, str], after: Mapping[str, str], *, has_run_scripts: bool) -> str:
    """Describe a new node that behaves like another product, or like Redis 7.0 in place of a later release.

    Redis has no mode that the operator could set, so it is refused only for the sake of scripts.
    """
    if "valkey_version" in before and "valkey_version" not in after and (is_hashslot(after) or has_run_scripts):
        mode, effect = "valkey-9.1", "scripts that use server.call would fail"
    elif is_hashslot(after) and release(after) < _FIRST_LIKE_REDIS_8 <= release(before):
        mode, effect = "redis-8.0", "some replies would change, such as the text of scores"
    else:
        return ""
    remedy = f". Start it with compatible-with {mode}" if is_hashslot(after) else ""
    return f"behaves like Redis {version_text(after)} instead of {_product(before)}, so {effect}{remedy}"


def _product(info: Mapping[str, str]) -> str:
    return version_text(info) if "valkey_version" in info else f"Redis {version_text(info)}"


def _used_commands(node: Link) -> list[str]:
    """Return the commands that have succeeded on a node."""
    return [
        name
        for field, text in read_info(node, "commandstats").items()
        if not (name := field.removeprefix("cmdstat_")).startswith(_SENT_BY_THE_CLI)
        and (counts := _STATISTIC.match(text))
        and int(counts[1]) > int(counts[2] or 0)
    ]


def _unknown_commands(used: Sequence[str], old: Link, new: Link) -> str:
    """Return those of the old node's commands that applications need, and that the new node does not know."""
    if not used:
        return ""
    unknown = [name for name, row in zip(used, call(new, "COMMAND", "INFO", *used), strict=True) if row is None]
    return ", ".join(name.replace("|", " ").upper() for name in sorted(unknown) if _is_of_applications(old, name))


def _is_of_applications(node: Link, name: str) -> bool:
    match call_optional(node, "COMMAND", "INFO", name):
        case [[_, _, _, _, _, _, list(categories), *_]]:
            return _NOT_OF_APPLICATIONS.isdisjoint(categories)
    return True
