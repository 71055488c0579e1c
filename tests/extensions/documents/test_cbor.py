"""Tests of the CBOR reader. tests/store/persistence/test_added_types.py covers packed arrays."""

import pytest

from cluster.extensions.documents.cbor import decode

ITEMS = {
    "17": 23,
    "18 18": 24,
    "19 03e8": 1000,
    "1a 000f4240": 10**6,
    "1b ffffffffffffffff": 2**64 - 1,
    "38 63": -100,
    "c2 49 010000000000000000": 2**64,
    "c3 49 010000000000000000": -(2**64) - 1,
    "f9 8000": -0.0,
    "fa 47c35000": 100000.0,
    "fb 3ff199999999999a": 1.1,
    "83 f4 f5 f6": [False, True, None],
    "62 c3bc": "ü",
    "7f 6161 626263 ff": "abc",
    "a2 6162 80 6161 a0": {"b": [], "a": {}},
    "bf 6161 9f 18ff ff 60 01 ff": {"a": [255], "": 1},
    "d9d9f7 01": 1,
    "d855 4c cdcccc3d cdcc4c3e 9a99d93f": [0.1, 0.2, 1.7],
    "d854 42 662e": [0.1],
    "da00010000 42 cd3d": [0.1],
}


@pytest.mark.parametrize("encoded", ITEMS)
def test_an_item_is_read_only_if_it_is_complete(encoded: str) -> None:
    data = bytes.fromhex(encoded)
    assert repr(decode(data)) == repr(ITEMS[encoded])
    for size in range(len(data)):
        with pytest.raises(ValueError, match="unexpected end"):
            decode(data[:size])


@pytest.mark.parametrize(
    ("encoded", "reason"),
    [
        *((head + "ff" * 8, "unexpected end") for head in ("7b", "9b", "bb")),
        *((item, "invalid length") for item in ("1c", "1f", "7f 7f ff ff")),
        *((item, "JSON lacks") for item in ("ff", "f7", "f9 7c00", "d854 42 007e")),
        *((item, "major type") for item in ("7f 4161 ff", "d840 80")),
        pytest.param("d9d9f7" * 1000, "too deeply", id="nested tags"),
    ],
)
def test_an_invalid_item_is_rejected(encoded: str, reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        decode(bytes.fromhex(encoded))
