"""Decodes JSON documents from RDB files and DUMP payloads. Both readers raise ValueError.

Encoding 3 is JSON text. Encoding 4, of Redis 8.8, is CBOR in which an array of numbers may be packed (RFC 8746).
"""

from __future__ import annotations

import msgspec

from cluster.base.errors import CommandError
from cluster.extensions.documents import cbor
from cluster.extensions.documents.text import parse
from cluster.extensions.documents.value import JsonValue


def from_text(text: bytes) -> JsonValue:
    try:
        return JsonValue(parse(text)[1])
    except CommandError as error:
        raise ValueError(error.message.decode("utf-8", "replace").removeprefix("ERR ")) from None


def from_cbor(data: bytes) -> JsonValue:
    return from_text(msgspec.json.encode(cbor.decode(data)))
