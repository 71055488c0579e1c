"""The reason why OpenSSL cannot read a certificate or a key. Python's ``ssl`` passes on only ``PEM lib``.

The texts begin with OpenSSL's own words where there are any.
"""

from __future__ import annotations

import re
from typing import Final

from cluster.base.errors import reason_of

LOST_REASONS: Final = ("PEM lib", "no certificate or crl found")
"""The texts that Python reports for every unreadable file."""
CERTIFICATE: Final = "certificate"
PRIVATE_KEY: Final = "private key"
_FILE_BYTES_MAX: Final = 1 << 20
_START_LINE: Final = re.compile(rb"-----BEGIN ([A-Z0-9 ]+)-----[ \t]*\r?\n")
_BEGINS_TWICE_ENCODED: Final = b"LS0tLS1CRUdJTi"  # "-----BEGIN" in base64.
_BEGINS_BINARY: Final = (b"\x30\x80", b"\x30\x81", b"\x30\x82", b"\x30\x83")


def reason_for(path: str, wanted: str, *, has_passphrase: bool = False) -> str:
    """Return why no certificate or private key can be read from a file. ``wanted`` is one of the two constants."""
    try:
        with open(path, "rb") as file:
            content = file.read(_FILE_BYTES_MAX)
    except OSError as failure:
        return reason_of(failure)
    labels = _START_LINE.findall(content)
    found = next((label for label in labels if label.endswith(wanted.upper().encode())), None)
    if found is None:
        return f"no start line: {_format_problem(content, labels, wanted)}"
    if b"-----END " + found not in content:
        return f"bad end line: the {wanted} is incomplete"
    if found.startswith(b"ENCRYPTED") or b"Proc-Type: 4,ENCRYPTED" in content:
        if has_passphrase:
            return "bad decrypt: the configured passphrase is wrong, or OpenSSL does not support the key's encryption"
        return "the key is encrypted, and no passphrase is configured"
    return f"the {wanted} is damaged"


def _format_problem(content: bytes, labels: list[bytes], wanted: str) -> str:
    """Return what a file is that has no part with the wanted label."""
    if not content.strip():
        return "the file is empty"
    if labels:
        return f"the file contains a {labels[0].decode().lower()}, not a {wanted}"
    if content.startswith(_BEGINS_TWICE_ENCODED):
        return "the file is encoded with base64 twice"
    if content.startswith(_BEGINS_BINARY):
        return "the file is in a binary format (DER or PKCS #12), not in PEM format"
    if b"-----BEGIN " in content:
        return "the file lacks its line breaks"
    return "the file is not in PEM format"
