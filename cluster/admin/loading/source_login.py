"""The login of the source of ``import`` and ``compare``, which can differ from that of the target."""

from __future__ import annotations

import argparse

from cluster.admin.connection import Credentials
from cluster.admin.errors import UsageError
from cluster.admin.passwords import ask_password


def source_login(arguments: argparse.Namespace, default: Credentials) -> Credentials:
    """Apply --from-user, --from-pass and --from-askpass to a login. An empty password alone means no login."""
    password = arguments.from_pass
    if arguments.from_askpass:
        try:
            password = ask_password(f"Please input {arguments.command} source node password: ")
        except EOFError:
            raise UsageError("[ERR] No password was entered.") from None
    if password == "" and not arguments.from_user:
        return Credentials(tls=default.tls)
    return Credentials(
        default.password if password is None else password, arguments.from_user or default.user, default.tls
    )
