"""Computes the hash slot of a key: CRC16 of the key, or of its hash tag, modulo 16384.

The slot is also used without cluster mode, because the keyspace stores keys by slot.

The CRC is CRC16-XMODEM (polynomial 0x1021, initial value 0). Every command needs it, so cluster/base/native/ computes
it: with ``binascii.crc_hqx`` in the Python build, and in C otherwise, where other loops call it directly.

See the Redis Cluster specification, "Key distribution model" and "Hash tags" (keyHashSlot in cluster.c, crc16.c).
"""

from typing import Final

from cluster.base.native import kernel

SLOT_COUNT: Final = 16384

_slot_of: Final = kernel.key_slot  # Compiled code reads a constant faster than an imported name.


def key_slot(key: bytes) -> int:
    """Return the slot of ``key``. Only a hash tag counts, if the first ``{`` and the next ``}`` enclose one."""
    return _slot_of(key)


def through_hash_tag(key: bytes) -> bytes:
    """Return the beginning of ``key`` up to the end of its hash tag, or empty bytes without a tag.

    All keys with the same beginning are in the same slot. Comparing it is faster than computing the slot.
    """
    start = key.find(b"{")
    end = key.find(b"}", start + 1) if start >= 0 else -1
    return key[: end + 1] if end > start + 1 else b""
