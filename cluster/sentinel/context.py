"""The context that all of Sentinel's rules share: state, time, and the effects caused so far."""

from __future__ import annotations

import ipaddress
import random
from functools import lru_cache

import attrs

from cluster.sentinel.effects import Effect, Event, Level, Log, LookUp, SaveConfig
from cluster.sentinel.scripts import ScriptQueue
from cluster.sentinel.state import Address, Instance, Master, SentinelState, master_of, type_name


class AddressError(Exception):
    """An address that cannot be used; the text is Redis's."""


@attrs.define(eq=False)
class Context:
    """The state and the effects that the rules work on. The engine sets ``now_ms`` for each input."""

    state: SentinelState
    rng: random.Random
    now_ms: int
    my_port: int = 26379
    """This Sentinel's own port, as hello messages give it without ``announce-port``."""
    my_password: str = ""
    """``requirepass``. Without ``sentinel-pass``, this Sentinel logs in to other Sentinels with it."""
    fails_over_like_redis: bool = False
    """``failover-behavior redis``: take the steps of a failover when and as redis-sentinel does."""
    fails_over_early: bool = False
    """``failover-behavior hashslot``: a master can count as down sooner than for redis-sentinel."""
    scripts: ScriptQueue = attrs.field(factory=ScriptQueue)
    needs_save: bool = False
    _effects: list[Effect] = attrs.field(factory=list)
    _looked_up: set[str] = attrs.field(factory=set)
    """Host names whose look-up has not ended."""

    # Effects ------------------------------------------------------------------------------------------------

    def emit(self, effect: Effect) -> None:
        self._effects.append(effect)

    def take(self) -> list[Effect]:
        """Return the batch of effects and begin a new one. SaveConfig comes first."""
        effects, self._effects = self._effects, []
        if self.needs_save:
            self.needs_save = False
            effects.insert(0, SaveConfig())
        return effects

    def log(self, level: Level, text: str) -> None:
        self.emit(Log(level, text))

    def event(self, level: Level, name: str, text: str, about: Instance | None = None) -> None:
        """Report an event. At level WARNING, an event about an instance also runs its master's notification script."""
        self.emit(Event(level, name, text))
        if level is Level.WARNING and about is not None:
            script = master_of(about).notification_script
            if script:
                self.scripts.schedule(script, name, text)

    def event_about(self, level: Level, name: str, instance: Instance, rest: str = "") -> None:
        """Report an event whose text begins with the description of an instance."""
        self.event(level, name, self.describe(instance) + rest, instance)

    def enter_epoch(self, epoch: int, master: Master) -> None:
        """Adopt an epoch if it is later. It is saved before a vote or a config epoch in it is sent."""
        if epoch > self.state.current_epoch:
            self.state.current_epoch = epoch
            self.needs_save = True
            self.event(Level.WARNING, "+new-epoch", str(epoch), master)

    def describe(self, instance: Instance) -> str:
        """Return ``<type> <name> <ip> <port>`` and, unless it is a master, ``@ <master> <ip> <port>``."""
        text = f"{type_name(instance)} {instance.name} {self._host_and_port(instance)}"
        master = master_of(instance)
        return text if master is instance else f"{text} @ {master.name} {self._host_and_port(master)}"

    def _host_and_port(self, instance: Instance) -> str:
        return f"{self.state.shown(instance.address)} {instance.address.port}"

    # Time ---------------------------------------------------------------------------------------------------

    def age_ms(self, then_ms: int | None) -> int:
        """Return the time since ``then_ms``, or a very long time for None."""
        return 1 << 62 if then_ms is None else self.now_ms - then_ms

    @property
    def is_tilted(self) -> bool:
        """True if this Sentinel is in TILT: it monitors, but does not act."""
        return self.state.tilt_since_ms is not None

    # Addresses ----------------------------------------------------------------------------------------------

    def ip_of(self, hostname: str) -> str:
        """Return the IP address of a host, or an empty string if it is unknown. Look up new names."""
        ip = numeric_ip(hostname)
        if ip or not self.state.resolves_hostnames:
            return ip
        if hostname not in self.state.names:
            self.look_up(hostname)
        return self.state.names.get(hostname, "")

    def look_up(self, hostname: str) -> None:
        """Have a host name resolved, unless its look-up is running."""
        if hostname not in self._looked_up and not numeric_ip(hostname):
            self._looked_up.add(hostname)
            self.emit(LookUp(hostname))

    def looked_up(self, hostname: str, ip: str) -> bool:
        """Store the result of a look-up. Return True if the address is new. After a failure the old address stays."""
        self._looked_up.discard(hostname)
        if not ip:
            self.log(Level.WARNING, f"Failed to resolve hostname '{hostname}'")
            self.state.names.setdefault(hostname, "")
            return False
        is_new = self.state.names.get(hostname) != ip
        self.state.names[hostname] = ip
        return is_new

    def address(self, hostname: str, port: int) -> Address:
        """Return the address. With ``resolve-hostnames``, the name may still be unresolved. Raises AddressError."""
        if not 0 <= port <= 65535:
            raise AddressError("Invalid port number.")
        ip = self.ip_of(hostname)
        if not ip and not self.state.resolves_hostnames:
            self.log(Level.WARNING, f"Failed to resolve hostname '{hostname}'")
            raise AddressError("Can't resolve instance hostname.")
        return Address(hostname, ip, port)

    def is_at(self, address: Address, hostname: str, port: int) -> bool:
        """Return whether a host and port, as an instance reported them, mean this address."""
        if address.port != port:
            return False
        ip = self.ip_of(hostname)
        if ip:
            return address.ip == ip
        known = address.hostname if self.state.resolves_hostnames else address.ip
        return known.lower() == hostname.lower()


@lru_cache(maxsize=1024)
def numeric_ip(host: str) -> str:
    """Return an IP address in its usual form, or an empty string if ``host`` is not one."""
    try:
        return str(ipaddress.ip_address(host))
    except ValueError:
        return ""
