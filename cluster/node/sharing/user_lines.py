"""Propagates edits of ``user`` lines, and of the ``aclfile`` at startup, to the cluster-wide user records.

In Redis, a user changes or disappears once all nodes have restarted with the edited line. To match that, each node
announces its lines on the bus, and the record is updated when all nodes report the edit.

Only the record's witness, a node that once had the line, makes that update. So if nodes A and B are replaced by C and
D, which never had the line, the user is not deleted. Records from version 0.2 have no witness and are kept too.

``requirepass`` counts as the line of ``default``. An edit keeps the record's version counter, so any command overrides
it. After a command, a differing line may be outdated instead of edited. So until all nodes have started with the
command's result, a line wins only if each node knows that its own is newer than the command (earlier_lines.py).
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from cluster.extensions.sharing.records import ADOPTED, PROPOSED, SharedRecord, new_record
from cluster.store.acl.access import DEFAULT_NAME
from cluster.store.acl.passwords import matches

PASSWORD: Final = re.compile(rb"(?<= #)[0-9a-f]{64}")
EDITED: Final = b"local:"
"""A report has a name a second time, after this prefix, if its line was edited after a command."""
_MARK: Final = re.compile(r"=(\d{9}):(\w+)")
"""The part of a version's origin that names the witness. Its number makes a later mark the greater version."""
_CONFIRMED: Final = "~"
"""Precedes the mark once all lines have equalled the result of a command. It makes the greater version too."""


class ConfiguredLines(NamedTuple):
    """The ``user`` lines of all nodes, as far as this node knows them."""

    my_id: str
    own: Mapping[bytes, bytes]
    """The rules of this node's lines, by name."""
    reports: Mapping[str, Mapping[bytes, bool] | None]
    """By the id of each node, this one included: whether each of its lines equals the record. None: not known."""

    def verdicts(self, name: bytes) -> Sequence[bool] | None:
        """Return whether each line for a user equals the record, or None while a node has not reported."""
        known = [report for report in self.reports.values() if report is not None]
        return [report[name] for report in known if name in report] if len(known) == len(self.reports) else None


def is_same(value: bytes, line: bytes) -> bool:
    """Return whether a record's value equals a line, but for salts and the flag that any ``user default`` line adds."""
    rules = {PASSWORD.sub(b"", text).replace(b" sanitize-payload ", b" ") for text in (value, line)}
    return len(rules) == 1 and all(map(matches, PASSWORD.findall(value), PASSWORD.findall(line)))


def followed(name: bytes, record: SharedRecord, configured: ConfiguredLines) -> SharedRecord | None:
    """Return the record with which this node replaces ``record``, if any."""
    generation, counter, origin, _ = record.version
    line, witness = configured.own.get(name), _witness(record)
    if counter == PROPOSED:
        return None
    if record.value is None:  # A deletion by a command has a greater counter, or the generation 0.
        is_back = line is not None and counter == ADOPTED and generation > 0
        return new_record(generation + 1, ADOPTED, _marked(origin, configured.my_id), line) if is_back else None
    if witness not in configured.reports:
        mine = configured.reports[configured.my_id] or {}
        can_witness = mine.get(name) or (line is not None and _overrides_lines(record))
        return new_record(generation, counter, _marked(origin, configured.my_id), record.value) if can_witness else None
    verdicts = configured.verdicts(name)
    if witness != configured.my_id or verdicts is None:
        return None
    if _overrides_lines(record) and len(configured.verdicts(EDITED + name) or ()) < len(configured.reports):
        confirmed = new_record(generation, counter, origin.replace("=", f"{_CONFIRMED}=", 1), record.value)
        return confirmed if sum(verdicts) == len(configured.reports) else None
    if any(verdicts):
        return None
    if not verdicts:
        return new_record(generation + 1, ADOPTED, origin, None)
    return None if line is None else new_record(generation, counter, _marked(origin, configured.my_id), line)


def is_unconfigured(name: bytes, record: SharedRecord, configured: ConfiguredLines) -> bool:
    """Return whether a user has come from a line, and stays although no node has that line."""
    verdicts = configured.verdicts(name)
    if record.value is None or verdicts is None or record.version.counter == PROPOSED:
        return False
    if name == DEFAULT_NAME and not verdicts:  # It needs no line, and no command can delete it.
        return False
    if _overrides_lines(record):
        return bool(_witness(record)) and not verdicts
    of_witness = configured.reports.get(_witness(record))
    is_followed = of_witness is not None and (not verdicts or name in of_witness)
    return not any(verdicts) and not is_followed


def _overrides_lines(record: SharedRecord) -> bool:
    return record.version.counter > ADOPTED and _CONFIRMED not in record.version.origin


def _witness(record: SharedRecord) -> str:
    found = _MARK.search(record.version.origin)
    return found[2] if found else ""


def _marked(origin: str, node_id: str) -> str:
    found = _MARK.search(origin)
    return f"{origin[: found.start()]}={int(found[1]) + 1:09}:{node_id}" if found else f"{origin}={0:09}:{node_id}"
