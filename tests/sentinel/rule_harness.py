"""One Sentinel without its engine. A test sets the state, calls a rule, and inspects the effects."""

from __future__ import annotations

import random

from cluster.sentinel import instances
from cluster.sentinel.context import Context
from cluster.sentinel.effects import Effect, Event, Log, Send
from cluster.sentinel.state import (
    Address,
    Connection,
    DataInstance,
    FailoverState,
    Flag,
    Instance,
    OtherSentinel,
    Replica,
    SentinelState,
)

NOW_MS = 10_000_000
DOWN_AFTER_MS = 5000
TIMEOUT_MS = 60_000
EPOCH = 6
DELAY_MS = 700
"""The outcome of every random delay."""


class _Chance(random.Random):
    def randrange(self, stop: int) -> int:
        assert stop > DELAY_MS
        return DELAY_MS


class RuleHarness:
    """The Sentinel ``me`` with a healthy master, which has the healthy replicas ``b`` and ``c``."""

    def __init__(self, *, sentinels: int = 0) -> None:
        self.ctx = ctx = Context(SentinelState("me", EPOCH), _Chance(), NOW_MS)
        self.master = master = instances.add_master(ctx, "main", _address(1), quorum=1)
        master.down_after_ms, master.failover_timeout_ms = DOWN_AFTER_MS, TIMEOUT_MS
        self._connect(master)
        self.b, self.c = self.replica(2), self.replica(3)
        self.others = [self._sentinel(10 + number) for number in range(sentinels)]

    def replica(self, number: int) -> Replica:
        replica = instances.add_replica(self.ctx, self.master, _address(number))
        replica.source_link_is_up, replica.is_listed, replica.online_host = True, True, f"host{number}"
        return self._connect(replica)

    def _sentinel(self, number: int) -> OtherSentinel:
        return self._connect(instances.add_sentinel(self.ctx, self.master, f"s{number}", _address(number)))

    def _connect(self, instance: Instance):
        link = instance.link
        link.commands, link.pubsub = Connection(link, 0, "10.0.0.99", has_info=True), Connection(link, 0)
        if isinstance(instance, DataInstance):
            instance.run_id, instance.info_refresh_ms = f"id{instance.address.port}", NOW_MS
        return instance

    def in_state(self, state: FailoverState, flags: int = 0, *, age_ms: int = 0) -> RuleHarness:
        """Put a failover into a state, in which it has been for ``age_ms``. In the later states, ``b`` is chosen."""
        master = self.master
        master.flags |= Flag.FAILOVER_IN_PROGRESS | flags
        master.failover_state, master.failover_epoch = state, EPOCH
        master.failover_start_ms = master.failover_state_ms = NOW_MS - age_ms
        if flags & Flag.S_DOWN:
            master.s_down_since_ms = NOW_MS - age_ms
        if state > FailoverState.SELECT_SLAVE:
            master.promoted, self.b.flags = self.b, Flag.PROMOTED
        return self

    def take(self) -> list[str]:
        """Return the effects since the last call as texts. Of a transaction, only SLAVEOF is listed."""
        return [text for effect in self.ctx.take() if (text := self._text(effect))]

    def _text(self, effect: Effect) -> str:
        match effect:
            case Event(name=name):
                return name
            case Log(text=text):
                return text
            case Send(argv=("MULTI" | "CONFIG" | "CLIENT" | "EXEC", *_)):
                return ""
            case Send(argv=argv, request=request):
                return f"{request.instance.address.port}: {argv[0] if argv[0] == 'PUBLISH' else ' '.join(argv)}"
        return type(effect).__name__


def _address(number: int) -> Address:
    """Return an address whose port is the number by which the effects name an instance. The master has 1."""
    return Address(f"10.0.0.{number}", f"10.0.0.{number}", number)
