"""The body of a PUBLISH message. A node creates one for each, so the class is compiled and does not use attrs."""

from __future__ import annotations

from typing import Final


class Publish:
    """The body of PUBLISH and PUBLISHSHARD."""

    __slots__ = ("channel", "payload")

    def __init__(self, channel: bytes, payload: bytes) -> None:
        self.channel: Final = channel
        self.payload: Final = payload

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Publish) and self.channel == other.channel and self.payload == other.payload

    def __hash__(self) -> int:
        return hash((self.channel, self.payload))

    def __repr__(self) -> str:
        return f"Publish({self.channel!r}, {self.payload!r})"
