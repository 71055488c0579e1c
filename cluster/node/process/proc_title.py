"""The process title: ``proc-title-template`` filled in, and shown by ps.

Source: ``expandProcTitleTemplate`` in server.c, ``sdstemplate`` in sds.c. ``{{`` stands for one brace.
"""

from __future__ import annotations

import re

from cluster.base import system
from cluster.base.settings import Settings, encode_text

_PLACEHOLDER = re.compile(r"\{\{|\{[^}]*\}?")


def set_title(settings: Settings, *, title: str, config_path: str | None = None, sentinel_mode: bool = False) -> bool:
    """Show the title in ps; return False if the system does not allow it."""
    template = settings.proc_title_template
    text = expand_title(template, settings, title=title, config_path=config_path, sentinel_mode=sentinel_mode)
    # An empty title is written: the arguments below it can hold passwords.
    return text is not None and system.replace_arguments(encode_text(text))


def expand_title(
    template: str, settings: Settings, *, title: str, config_path: str | None = None, sentinel_mode: bool = False
) -> str | None:
    """Return the title to show; None if the template has an unclosed brace or an unknown variable."""
    if settings.port or settings.tls_port:
        address = settings.bind[0] if settings.bind else "*"
        listen_address = f"{address}:{settings.port or settings.tls_port}"
    else:
        listen_address = f"unixsocket:{settings.unixsocket}"
    mode = "[cluster]" if settings.cluster_enabled else "[sentinel]" if sentinel_mode else ""
    values = {
        "{{": "{",
        "{title}": title,
        "{listen-addr}": listen_address,
        "{server-mode}": mode,
        "{config-file}": config_path or "-",
        "{port}": str(settings.port),
        "{tls-port}": str(settings.tls_port),
        "{unixsocket}": settings.unixsocket,
    }
    try:
        return _PLACEHOLDER.sub(lambda match: values[match[0]], template).strip(" ")
    except KeyError:
        return None
