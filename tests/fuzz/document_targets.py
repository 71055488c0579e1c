"""The parsers of JSON documents and of their paths."""

from __future__ import annotations

import contextlib
import json

from cluster.base.errors import CommandError
from cluster.extensions.documents import cbor, stored, text
from cluster.extensions.documents.paths import Path
from tests.fuzz.target import MANY, Target

_TREE = {"a": [1, 2.5, "xy", None, {"a": True, "b": "(x+)+$"}], "b": {"a": [], "c": "xxy"}}


def json_target() -> Target:
    def parse(data: bytes) -> object:
        tree = text.parse(data)[0]
        return type(tree), min(text.depth_of(tree), MANY)

    def compare(data: bytes) -> None:
        with contextlib.suppress(CommandError):
            tree, canonical = text.parse(data)
            assert text.parse(canonical)[1] == canonical
            assert tree == json.loads(data, parse_int=_integer) == json.loads(canonical)

    samples = (b'{"a": [1, -2.5e3, null], "b": {"": true}}', rb'"\u00e9\ud83d\ude00\n"', b"18446744073709551615")
    tokens = (b"[" * 64, b"]" * 64, b'{"a":', b"9" * 19, b"e308", b"e-400", rb"\ud800", b"\xc3\xa9", b"-", b",", b'"')
    return Target("json", samples, tokens, parse, (CommandError,), compare)


def _integer(digits: str) -> float:
    return int(digits) if -(2**63) <= int(digits) < 2**64 else float(digits)


def cbor_target() -> Target:
    def parse(data: bytes) -> object:
        stored.from_cbor(data)
        return data[0]

    def compare(data: bytes) -> None:
        try:
            stored.from_cbor(data)
        except ValueError:
            return
        tree = cbor.decode(data)
        assert json.loads(json.dumps(tree, allow_nan=False)) == tree
        assert cbor.decode(data + b"\xff") == tree  # An item does not depend on the bytes after it.

    samples = (
        "a2 6161 84 1903e8 3863 f6 fb3ff199999999999a 62c3bc a1 60 f5",
        "bf 7f 6161 6162 ff 9f f93c00 c249010000000000000000 ff ff",
        "83 d840 420102 d855 440000803f da00010000 42803f",
    )
    tokens = (b"\x81" * 64, b"\x9f", b"\x5f", b"\xff", b"\x9b" + b"\xff" * 8, b"\xd9\xd9\xf7", b"\xd8\x1c", b"\xc3")
    return Target("cbor", tuple(map(bytes.fromhex, samples)), tokens, parse, (ValueError,), compare)


def json_path_target() -> Target:
    def parse(data: bytes) -> object:
        path = Path(data)
        return path.is_legacy, path.is_static, min(len(path.find(_TREE)), MANY)

    def compare(data: bytes) -> None:
        with contextlib.suppress(CommandError):
            path = Path(data)
            found = path.find(_TREE)
            assert Path(path.text).find(_TREE) == found
            assert len(found) <= 1 or not path.is_static

    samples = (
        b"a[-1]['b']",
        b'$.["a","b"]..*[0:3:2,1]',
        b"$..[?(@.a==true&&(!@.x||@.a>=-1.5e2))]",
        rb'$..[?(@=~"(?i)^[w-y]{1,2}\\w|z*$"||@=~$.a[4].b)]',
    )
    tokens = (b"..", b"[?(", b")]", b"@", b"$", b"=~", b"==", b"&&", b"'", b"\\", rb"\u", b"*", b":", b"9" * 20, b"(?")
    return Target("jsonpath", samples, tokens, parse, (CommandError,), compare)
