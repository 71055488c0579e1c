"""The body of a PUBLISH message, and its effect. A node creates them for each, so they are compiled without attrs."""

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


class PublishLocal:
    """The effect of messages that came over the bus, for this node's own subscribers."""

    __slots__ = ("is_sharded", "publications")

    def __init__(self, publications: tuple[Publish, ...], is_sharded: bool) -> None:
        self.publications: Final = publications
        self.is_sharded: Final = is_sharded

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, PublishLocal):
            return False
        return self.publications == other.publications and self.is_sharded == other.is_sharded

    def __hash__(self) -> int:
        return hash((self.publications, self.is_sharded))

    def __repr__(self) -> str:
        return f"PublishLocal({self.publications!r}, {self.is_sharded})"
