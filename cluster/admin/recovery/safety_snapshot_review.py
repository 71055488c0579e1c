"""Compares safety snapshots with the current masters, and prints the commands that would restore their keys.

Nothing is written, because a client may have changed or deleted a key on purpose. Only one batch of keys is in memory
at a time. Skipping a quiet file does not make the command fail.
"""

from __future__ import annotations

import contextlib
import functools
import os
import re
from collections.abc import Iterator, Sequence
from typing import Final

import attrs

from cluster.admin.address import Address
from cluster.admin.cli_context import Context
from cluster.admin.console import Console
from cluster.admin.errors import AdminError, Refused
from cluster.admin.loading.key_loader import KeyLoader, Presence, bounded, key_name
from cluster.admin.loading.libraries import compare_libraries
from cluster.admin.loading.payloads import Entry
from cluster.admin.loading.replicas import open_target
from cluster.admin.loading.restore_files import RestoreFiles, find_files
from cluster.admin.nodes.indexes import read_indexes
from cluster.admin.printable import printable_name
from cluster.admin.recovery.safety_snapshot_search import Listing, find_here
from cluster.base.clock import unix_ms
from cluster.base.resp.quoting import quote
from cluster.base.shell_commands import as_argument, cli_command
from cluster.store.recovery.safety_snapshots import NAME, NOTE_SUFFIX, State

_LISTED_KEYS: Final = 100
"""The most keys of each kind in ``--json`` and on a terminal. A pipe gets all."""
_KB: Final = 1024
_GLOB_SPECIAL: Final = re.compile(rb"[*?\[\]\\]|^-")


@attrs.define
class Difference:
    """The keys and definitions of a file that the masters lack, or have in another form."""

    word: str
    count: int = 0  # Of the keys.
    first: list[Entry] = attrs.field(factory=list)  # The first keys, without their values.
    definitions: list[str] = attrs.field(factory=list)  # Libraries and search indexes, such as ``library mylib``.


@attrs.define
class Comparison:
    """The content of a file, compared with the present masters."""

    missing: Difference = attrs.field(factory=lambda: Difference("missing"))
    differing: Difference = attrs.field(factory=lambda: Difference("differs"))
    equal: int = 0
    expired: int = 0

    @property
    def adds_nothing(self) -> bool:
        return not any(each.count or each.definitions for each in (self.missing, self.differing))


class SafetySnapshotReview:
    """The report on safety snapshots. ``target`` is a node of the cluster, or the master without cluster mode."""

    def __init__(self, context: Context, target: Address, listings: Sequence[Listing]) -> None:
        self._context = context
        self._console = context.console
        self._target = target
        self._listings = listings
        self._results: list[dict[str, object]] = []

    def compare_found(self) -> None:
        """Compare the nodes' snapshots that are on this machine, and name the other files."""
        paths, elsewhere = find_here(self._listings)
        for path in paths:
            listing = min(self._owners(path), key=lambda owner: owner.file.state is State.QUIET)
            if listing.is_directory:
                command = self._command("lost-writes", path)
                self._pass_over(listing, f"Its comparison loads all its keys into memory here. To do that: {command}")
                continue
            try:
                self.compare(path)
            except AdminError as error:
                self._pass_over(listing, " ".join(str(error).removeprefix("[ERR] ").split()))
        for listing in elsewhere:
            if not listing.file.is_on_disk:
                note = printable_name(listing.path + NOTE_SUFFIX)
                self._pass_over(
                    listing, f"The node could not write the file. To acknowledge this, delete {note} there."
                )
                continue
            place = "Another node has a file with the same path" if listing.path in paths else "It is not readable here"
            self._pass_over(
                listing, f"{place}. Run the command on the node's machine, or copy the file here and pass its name."
            )

    def _owners(self, path: str) -> list[Listing]:
        return [listing for listing in self._listings if listing.fits(path)]

    def _pass_over(self, listing: Listing, reason: str) -> None:
        text = f"{_origin(listing)} {reason}"
        if listing.file.state is State.QUIET:
            self._console.line(f"Not compared: {printable_name(listing.path)}: {text}")
        else:
            self._console.left_out("file", listing.path, text)

    def compare(self, path: str) -> None:
        """Compare one file. Raises AdminError."""
        console = self._console
        console.info(printable_name(path))
        for owner in self._owners(path):
            console.line(_origin(owner))
        with (
            contextlib.closing(find_files([path])) as files,
            contextlib.closing(open_target(self._context, self._target)) as router,
        ):
            files.open()
            comparison = _compare_file(console, files, KeyLoader(router))
        for warning in files.warnings:
            console.warn(f"*** WARNING: {warning}")
        commands = self._advise(path, comparison)
        self._results.append(_as_json(path, comparison) | {"commands": commands})
        console.result({"kept_files": self._results})

    def _advise(self, path: str, comparison: Comparison) -> list[str]:
        """Print the counts and the next steps. Return the commands among them."""
        console, missing, differing = self._console, comparison.missing, comparison.differing
        for keys in (missing, differing):
            if console.is_terminal and keys.count > len(keys.first):
                console.line(f"  and {keys.count - len(keys.first)} more keys: {keys.word}")
        for difference in (missing, differing):
            for name in difference.definitions:
                console.line(f"  {name}: {difference.word}")
        console.line(
            f"Keys that are missing: {missing.count}, that differ: {differing.count}, "
            f"that are equal: {comparison.equal}, that have expired: {comparison.expired}."
        )
        # Any other file, such as that of a backup, is there for a later loss.
        is_safety_snapshot = NAME.fullmatch(os.path.basename(os.path.normpath(path))) is not None
        if comparison.adds_nothing:
            console.ok(f"The file adds nothing to the current data{' and can be deleted' * is_safety_snapshot}.")
            return []
        steps = {}
        if missing.count or missing.definitions:
            text = "A missing key may have been deleted on purpose. To restore all that is missing (or add --match):"
            steps[text] = self._command("restore", path, "--missing")
        if key := next((entry.key for entry in differing.first if b"\0" not in entry.key), None):
            text = "The current value may be the newer one. To take one key from the file (without --match, all keys):"
            steps[text] = self._command("restore", path, "--match", _only(key), "--overwrite")
        for text, command in steps.items():
            console.line(f"{text}\n  {command}")
        if is_safety_snapshot:
            console.line("When you need nothing more from the file, delete it on its node.")
        return list(steps.values())

    def _command(self, name: str, path: str, *options: str | bytes) -> str:
        return self._console.suggestion(cli_command(name, self._target, as_argument(path), *options))


def _only(key: bytes) -> bytes:
    """Return a pattern that matches only this key. It neither begins like an option, nor ends with a line end."""
    return re.sub(rb"\n\Z", b"[\n]", _GLOB_SPECIAL.sub(rb"\\\g<0>", key))


def _origin(listing: Listing) -> str:
    return f"{listing.node} saved these keys {listing.file.reason.words}: {listing.file.verdict}."


def _compare_file(console: Console, files: RestoreFiles, loader: KeyLoader) -> Comparison:
    """Compare all keys, and print those that are missing or differ. Raises AdminError."""
    comparison = Comparison()
    has_database = functools.cache(functools.partial(_has_database, loader))
    for batch in _batches(console, files):
        states = loader.compare(batch) if has_database(batch[0].database) else [Presence.ABSENT] * len(batch)
        now_ms = unix_ms()  # A key can expire during its comparison.
        for entry, state in zip(batch, states, strict=True):
            if entry.expire_ms is not None and entry.expire_ms <= now_ms:
                comparison.expired += 1
            elif state is Presence.SAME:
                comparison.equal += 1
            else:
                _note(console, comparison.differing if state is Presence.DIFFERENT else comparison.missing, entry)
    _compare_definitions(comparison, files, loader)
    return comparison


def _batches(console: Console, files: RestoreFiles) -> Iterator[list[Entry]]:
    with console.progress("Comparing (KB)", files.total_bytes // _KB) as bar:
        for portion in files.scan_files(lambda done: bar.show(done // _KB)):
            entries = [entry for _, entry in portion]
            yield from bounded(entries, [entry.size + len(entry.key) for entry in entries])


def _has_database(loader: KeyLoader, database: int) -> bool:
    try:
        loader.require_database(database)
    except Refused as error:
        loader.router.context.console.warn(f"*** WARNING: {str(error).removeprefix('[ERR] ')}")
        return False
    return True


def _note(console: Console, keys: Difference, entry: Entry) -> None:
    keys.count += 1
    if keys.count <= _LISTED_KEYS:
        keys.first.append(entry._replace(body=b""))
    if keys.count <= _LISTED_KEYS or not console.is_terminal:
        place = f" in database {entry.database}" if entry.database else ""
        console.line(f"  {quote(entry.key).decode()}{place}: {keys.word}")


def _compare_definitions(comparison: Comparison, files: RestoreFiles, loader: KeyLoader) -> None:
    router = loader.router
    lacking, differing = compare_libraries(router, files.libraries, replace=False)
    for name in sorted({name for names in lacking.values() for name in names}):
        comparison.missing.definitions.append(f"library {printable_name(name)}")
    comparison.differing.definitions += [f"library {printable_name(name)}" for name in sorted(differing)]
    present = router.context.read_with_retries(read_indexes, router.link(router.masters[0])) if files.indexes else {}
    for name, words in sorted(files.indexes.items()):
        if name not in present:
            comparison.missing.definitions.append(f"index {printable_name(name)}")
        elif present[name] != words:
            comparison.differing.definitions.append(f"index {printable_name(name)}")


def _as_json(path: str, comparison: Comparison) -> dict[str, object]:
    return {
        "path": path,
        "missing": comparison.missing.count,
        "differing": comparison.differing.count,
        "equal": comparison.equal,
        "expired": comparison.expired,
        "first_missing": list(map(key_name, comparison.missing.first)),
        "first_differing": list(map(key_name, comparison.differing.first)),
        "missing_definitions": comparison.missing.definitions,
        "differing_definitions": comparison.differing.definitions,
        "adds_nothing": comparison.adds_nothing,
    }
