"""The process title: ``proc-title-template`` filled in, and shown by ps.

Source: ``expandProcTitleTemplate`` in server.c, ``sdstemplate`` in sds.c. ``{{`` stands for one brace.
"""

from __future__ import annotations

import sys

from cluster.base import system
from cluster.base.settings import Settings, encode_text


def set_title(
    settings: Settings, *, title: str | None = None, config_path: str | None = None, sentinel_mode: bool = False
) -> bool:
    """Show the title in ps; return False if the system does not allow it. ``title`` defaults to the program's name."""
    text = expand_title(
        settings.proc_title_template,
        settings,
        title=sys.argv[0] if title is None else title,
        config_path=config_path,
        sentinel_mode=sentinel_mode,
    )
    # An empty title is written: the arguments below it can hold passwords.
    return text is not None and system.replace_arguments(encode_text(text))


def expand_title(
    template: str, settings: Settings, *, title: str, config_path: str | None = None, sentinel_mode: bool = False
) -> str | None:
    """Return the title to show; None if the template has an unclosed brace or an unknown variable."""
    variables = _variables(settings, title, config_path, sentinel_mode)
    pieces = []
    rest = template
    while rest:
        before, brace, rest = rest.partition("{")
        pieces.append(before)
        if not brace:
            break
        if rest.startswith("{"):
            pieces.append("{")
            rest = rest[1:]
            continue
        name, closing, rest = rest.partition("}")
        if not closing or name not in variables:
            return None
        pieces.append(variables[name])
    return "".join(pieces).strip(" ")


def _variables(settings: Settings, title: str, config_path: str | None, sentinel_mode: bool) -> dict[str, str]:
    if settings.port or settings.tls_port:
        address = settings.bind[0] if settings.bind else "*"
        listen_address = f"{address}:{settings.port or settings.tls_port}"
    else:
        listen_address = f"unixsocket:{settings.unixsocket}"
    mode = "[cluster]" if settings.cluster_enabled else "[sentinel]" if sentinel_mode else ""
    return {
        "title": title,
        "listen-addr": listen_address,
        "server-mode": mode,
        "config-file": config_path or "-",
        "port": str(settings.port),
        "tls-port": str(settings.tls_port),
        "unixsocket": settings.unixsocket,
    }
