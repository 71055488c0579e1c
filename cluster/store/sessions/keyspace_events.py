"""Keyspace events: messages about changes to keys, published to channels of this node (notify.c).

Channel ``__keyspace@<db>__:<key>`` carries the names of events, ``__keyevent@<db>__:<event>`` the names of keys.
notify-keyspace-events selects the classes of events to publish. While it selects none, nothing here is called. Events
are local: each node of a cluster and each replica publishes its own. Keys of hidden slots cause none.
"""

from __future__ import annotations

from typing import final

from cluster.base.settings import EVENT_CLASSES, NOTIFY_KEYEVENT, NOTIFY_KEYSPACE, NOTIFY_NEW, Settings
from cluster.store.keyspace.keyspace import Keyspace
from cluster.store.sessions.channels import ChannelTable


@final
class KeyspaceEvents:
    """The publisher of keyspace events of one server."""

    def __init__(self, keyspace: Keyspace, channels: ChannelTable, settings: Settings) -> None:
        self._keyspace = keyspace
        self._channels = channels
        self._settings = settings
        keyspace.silent_events = channels.silent_events
        self.settings_changed()

    def settings_changed(self) -> None:
        """Apply a change of notify-keyspace-events."""
        wanted = self._settings.notify_keyspace_events
        has_target = bool(wanted & (NOTIFY_KEYSPACE | NOTIFY_KEYEVENT))
        self._keyspace.notifier = self._notify if has_target else None
        for database in self._keyspace.databases:
            database.announce_new(has_target and bool(wanted & NOTIFY_NEW))

    def _notify(self, event_class: str, event: bytes, key: bytes, database_index: int) -> None:
        channels = self._channels
        is_unheard = channels.unheard_events.get(event, -1) == database_index
        if (is_unheard and not channels.keyspace_names) or not channels.has_subscribers():
            channels.silent_events[event] = database_index
            return
        wanted = self._settings.notify_keyspace_events
        if not wanted & EVENT_CLASSES[event_class] or self._keyspace.hidden.has_key(key):
            return
        if wanted & NOTIFY_KEYSPACE and channels.keyspace_names:
            channels.publish(b"__keyspace@%d__:%b" % (database_index, key), event)
        if wanted & NOTIFY_KEYEVENT and not is_unheard:
            if not channels.publish(b"__keyevent@%d__:%b" % (database_index, event), key):
                channels.unheard_events[event] = database_index
