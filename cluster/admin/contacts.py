"""Chooses the contact from a list of addresses, such as ``10.0.0.1:7000,10.0.0.2:7000``."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Sequence

from cluster.admin.address import is_url, parse_address
from cluster.admin.causes import likely_cause
from cluster.admin.cli_context import Context
from cluster.admin.connection import CONNECT_TIMEOUT_S, Credentials, call
from cluster.admin.errors import CannotConnect, ConnectionLost, Refused, ReplyError
from cluster.admin.nodes.lookup import without_url


def addresses_in(word: str) -> list[str]:
    """Return the addresses or URLs of a list. Any other word, such as a path with a comma, is its only element."""
    if is_url(word):
        return re.split(r",\s*(?=\w+://)", word)  # A password can have a comma.
    parts = [part.strip() for part in word.strip(", ").split(",")]
    return parts if all(map(parse_address, parts)) else [word]


def first_answering(context: Context, word: str) -> str:
    """Return the first address of a list at which a server answers PING. Raises Refused if none replies at all.

    If all that reply give an error, such as LOADING or NOAUTH, the command gets the first of them and deals with it.
    """
    return _choose(context, [without_url(context, text) for text in addresses_in(word)], context.credentials)


def first_running(context: Context, word: str) -> str:
    """Do the same for servers with a login of their own, which get no password here. A URL stays as it is."""
    anonymous = context.credentials._replace(password=None, user=None)
    return word if is_url(word) else _choose(context, addresses_in(word), anonymous)


def _choose(context: Context, texts: Sequence[str], credentials: Credentials) -> str:
    if len(texts) == 1:
        return texts[0]
    refusing: list[str] = []
    failures: list[CannotConnect | ConnectionLost] = []
    for address in filter(None, map(parse_address, dict.fromkeys(texts))):
        try:
            with contextlib.closing(context.open_link(address, credentials)) as link:
                call(link, "PING", timeout_s=CONNECT_TIMEOUT_S)
            return str(address)
        except ReplyError as error:
            if error.text.startswith("NOPERM"):  # The user is logged in, and only may not send PING.
                return str(address)
            refusing.append(str(address))
        except (CannotConnect, ConnectionLost) as error:
            context.console.verbose(str(error))
            failures.append(error)
    if refusing:
        return refusing[0]
    reasons = "; ".join(f"{error.address}: {error.reason}" for error in failures)
    telling = next((error for error in failures if error.reason != "Connection refused"), failures[0])
    hint = telling.hint or likely_cause(telling, credentials)
    raise Refused(f"[ERR] None of the addresses answers ({reasons}).", hint)
