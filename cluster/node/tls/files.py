"""Reads the files that the ``tls-*`` settings name, to detect changes and to describe their certificates."""

from __future__ import annotations

import base64
import contextlib
import hashlib
import os
import re
from typing import TYPE_CHECKING, Final

from cluster.base.machine import MACHINE
from cluster.base.net.certificates import Certificate, parse_certificate

if TYPE_CHECKING:
    from cluster.base.settings import Settings

_FILE_BYTES_MAX: Final = 16 << 20
_PEM: Final = re.compile(rb"-----BEGIN (?:TRUSTED |X509 )?CERTIFICATE-----([^-]*)-----END")


def named_files(settings: Settings) -> list[str]:
    """Return the configured paths, without the CA directory."""
    paths = [settings.tls_cert_file, settings.tls_key_file, settings.tls_ca_cert_file, settings.tls_dh_params_file]
    return [path for path in (*paths, settings.tls_client_cert_file, settings.tls_client_key_file) if path]


def fingerprint(settings: Settings) -> dict[str, bytes]:
    """Return a digest of each file. Contents reveal a swapped symlink, or a copy that preserves the timestamp."""
    paths = named_files(settings) + _entries(settings.tls_ca_cert_dir)
    return {path: hashlib.sha256(_content(path)).digest() for path in paths}


def leaf_certificate(path: str) -> Certificate | None:
    """Return the first certificate of a PEM file, or None if it cannot be read."""
    return next(iter(_certificates(path)), None)


def first_ca_to_expire(settings: Settings) -> Certificate | None:
    paths = [settings.tls_ca_cert_file, *_entries(settings.tls_ca_cert_dir)]
    found = [certificate for path in paths for certificate in _certificates(path) if certificate is not None]
    return min(found, key=lambda certificate: certificate.end_unix_s, default=None)


def _certificates(path: str) -> list[Certificate | None]:
    try:
        return [parse_certificate(base64.b64decode(block)) for block in _PEM.findall(_content(path))]
    except ValueError:
        return []


def _entries(directory: str) -> list[str]:
    try:
        names = MACHINE.files.listdir(directory) if directory else []
    except (OSError, ValueError):
        return []
    return [os.path.join(directory, name) for name in sorted(names) if not name.startswith(".")]


def _content(path: str) -> bytes:
    with contextlib.suppress(OSError, ValueError):
        if MACHINE.files.isfile(path):  # A pipe's content is for OpenSSL alone.
            with MACHINE.files.open_file(path, "rb") as file:
                return file.read(min(MACHINE.files.fstat(file.fileno()).st_size, _FILE_BYTES_MAX))
    return b""
