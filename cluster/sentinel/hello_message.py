"""The format of hello messages.

The format is: Sentinel's ip, port, run id, current epoch; master's name, ip, port, config epoch. Separated by commas.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

import attrs

from cluster.sentinel.numbers import leading_integer

if TYPE_CHECKING:  # Every node parses these messages, and needs nothing else of Sentinel.
    from cluster.sentinel.context import Context
    from cluster.sentinel.state import Master

CHANNEL: Final = "__sentinel__:hello"
ROLLBACK_NOTICE: Final = b"hashslot-rollback"
"""A master's last message on the channel after a SHUTDOWN NOSAVE that can roll data back. It has not crashed, so
``crash-timeout`` does not apply. Other Sentinels ignore it, like any invalid hello message."""
EPOCH_LIMIT: Final = 1 << 63
"""The lowest epoch that is refused. Sentinels could not raise such an epoch any further."""
_CONTROL_CHARACTER: Final = re.compile(r"[\x00-\x1f\x7f]")


@attrs.frozen
class Hello:
    """The fields of a hello message, in the order of the text."""

    ip: str
    port: int
    run_id: str
    current_epoch: int
    master_name: str
    master_host: str
    master_port: int
    config_epoch: int


def compose(ctx: Context, master: Master, local_ip: str) -> str | None:
    """Return this Sentinel's message about a master, or None while this Sentinel does not know its own address."""
    state = ctx.state
    ip = state.announce_ip or local_ip
    if not ip:
        return None
    address = master.current_address()
    return (
        f"{ip},{state.announce_port or ctx.my_port},{state.my_id},{state.current_epoch},"
        f"{master.name},{state.shown(address)},{address.port},{master.config_epoch}"
    )


def parse(payload: str) -> Hello | None:
    """Return the fields of a message, or None if it is invalid.

    Control characters are refused, because the texts get into the log and the configuration file.
    """
    words = payload.split(",")
    if len(words) != 8 or _CONTROL_CHARACTER.search(payload):
        return None
    ip, port, run_id, current_epoch, name, master_host, master_port, config_epoch = words
    message = Hello(
        ip,
        leading_integer(port),
        run_id,
        leading_integer(current_epoch),
        name,
        master_host,
        leading_integer(master_port),
        leading_integer(config_epoch),
    )
    return message if max(message.current_epoch, message.config_epoch) < EPOCH_LIMIT else None
