"""The jobs ``backup``, ``restore`` and ``import``. A restore and an import use the last backup of the script."""

from __future__ import annotations

import fnmatch
from collections.abc import Iterator
from typing import Final

from cluster.admin.backups.file_names import USERS_NAME
from cluster.simulation.checkers.texts import short
from cluster.simulation.clients.items import Item, Value
from cluster.simulation.machines.cli import RUN_MS_MAX, Cli, contact
from cluster.simulation.machines.external_server import ExternalServer
from cluster.simulation.machines.node import Node
from cluster.simulation.operator.canary_keys import (
    Content,
    canary_keys_in,
    differences,
    importers_of,
    joined,
    owner_of,
)
from cluster.simulation.operator.job import Job, Words
from cluster.simulation.operator.loading import (
    Load,
    changes_in,
    content_of,
    may_vanish,
    or_vanished,
)
from cluster.simulation.steps.flow import PATIENCE_MS, Steps, Wait
from cluster.simulation.world import World
from cluster.store.acl.file import users_text

SERIES: Final = "/backups"
"""The directory of ``backup --keep``."""


def _exists(world: World, directory: str) -> bool:
    return world.cli.disk.read(f"{directory}/manifest.json") is not None


def _series(world: World) -> list[str]:
    """Return the directories of the complete backups of ``backup --keep``, the oldest first."""
    names = world.cli.disk.make_directory(SERIES).names
    return sorted(f"{SERIES}/{name}" for name in names if name.endswith("Z") and _exists(world, f"{SERIES}/{name}"))


def _has_restored(cli: Cli) -> bool:
    """Return whether a restore has only left out the check of absent nodes, or rival versions of a library."""
    harmless = ("The files have several versions of it", *(f"node {contact(node)}:" for node in cli.world.away))
    left_out = [line for line in cli.lines if "Left out:" in line]
    return cli.has_printed("[ERR] Restored") and all(any(text in line for text in harmless) for line in left_out)


def _servers_with(world: World, directory: str, count: int) -> list[ExternalServer]:
    """Restore a backup into a new single server, or into a new cluster of ``count`` masters."""
    servers, cli = [ExternalServer(world, in_cluster=count > 1) for _ in range(count)], world.cli.beside()
    if count > 1 and cli.call("create", *map(contact, servers)):
        world.fail(f"create fails: {cli.lines[-3:]}")
    if cli.call("restore", contact(servers[0]), directory) and not _has_restored(cli):
        world.fail(f"the backup {directory} cannot be restored: {cli.lines[-3:]}")
    return servers


def _definitions(node: Node, users: bytes | None = None) -> set[bytes]:
    """Return the code of each library of a server, and the rules of each of its users or of those in ``users``."""
    text = users_text(node.server.acl.users()) if users is None else users
    return {*node.server.scripting.functions.sources(), *text.splitlines()}


class Backup(Job):
    """``backup``. The directory must outlast a power cut, and must hold one moment of the run.

    It has each library and user that all masters have had before and after the run, and none that no node has had.
    """

    busy_ms, pause_ms_max = 100, 20
    """Clients write very often, so that snapshots of different moments show."""

    def __init__(self, world: World, options: Words) -> None:
        super().__init__(world)
        self._options, self._directory = options, ""
        self._moments: list[dict[Item, list[Value]]] = []
        self._changes: object = None
        self._children: set[tuple[Node, int]] = set()
        self._saved: Content = {}
        """The canary keys that the backup must have."""
        self._earlier: list[str] = []
        self._seen: list[tuple[bool, set[bytes]]] = []
        """The libraries and users of each node before and after the run, and whether that node was a master."""

    def _read_definitions(self) -> list[tuple[bool, set[bytes]]]:
        return [(node.is_master, _definitions(node)) for node in self.world.present if node.is_ready]

    def command_line(self) -> Words:
        self._directory = SERIES if "--keep" in self._options else f"/backup-{self.world.now_ms}"
        self._moments, self._changes = [], None
        self._earlier, self._seen = _series(self.world), self._read_definitions()
        return "backup", self.contact(), self._directory, *self._options

    def watch(self) -> None:
        """Record each state of the data. If a node forks between two states, its snapshot can have values of both."""
        if (changes := changes_in(self.world)) != self._changes:
            children = {(node, pid) for node in self.world.nodes if node.is_running for pid in node.process.children}
            has_forked = bool(children - self._children)
            self._changes, self._children = changes, children
            moment = {item: self._present_values(item) for item in self.world.clients.items}
            if has_forked and self._moments:
                self._moments.append({item: values + self._moments[-1][item] for item, values in moment.items()})
            self._moments.append(moment)

    def _present_values(self, item: Item) -> list[Value]:
        """Return the item's value on its rightful master, and on other nodes that claim its slot."""
        world, files = self.world, self.world.checker.files
        holders = [owner_of(world, item.slot), *importers_of(world, item.slot)]
        whole = joined(item, [files[node].values.get(item) for node in holders])
        return [whole, *(files[node].values.get(item) for node in world.nodes if node.claims(item.slot))]

    def has_succeeded(self) -> bool:
        """Also accept a run whose only complaint is that it retained older backups with more keys."""
        return self.cli.status == 0 or (self.cli.status == 1 and self.cli.has_printed("The new backup is saved"))

    def ended(self, *, has_succeeded: bool) -> None:
        world, disk = self.world, self.cli.disk
        may_prune = "--keep" in self._options and (has_succeeded or self.cli.status != 1)
        keep = int(self._options[-1]) if may_prune else len(self._earlier) + 1
        if gone := [directory for directory in self._earlier[::-1][: keep - 1] if not _exists(world, directory)]:
            world.fail(f"backup has deleted {gone}, which too few newer backups replace")
        if not has_succeeded:
            if self.cli.status == 1 and _exists(world, self._directory) and not self.cli.has_printed("not all users"):
                world.fail(f"backup has failed, and has left {self._directory}")
            return
        self._seen = self._seen + self._read_definitions() if self.is_undisturbed() else []
        disk.lose_power()
        if self._directory == SERIES:
            self._directory = max(_series(world), default=SERIES)
        if not _exists(world, self._directory):
            world.fail(f"{self._directory} is gone after a power cut")
        if self.is_undisturbed():
            self._saved = {
                item: value for item, value in canary_keys_in(world).items() if item not in self.writer.written
            }

    def execute(self) -> None:
        super().execute()
        (server,) = _servers_with(self.world, self._directory, 1)
        content = content_of(self.world, [server])
        self._check_definitions(_definitions(server, self.cli.disk.read(f"{self._directory}/{USERS_NAME}") or b""))
        server.kill()
        if misfit := min((self._misfits(content, moment) for moment in self._moments), key=len):
            self.world.fail(f"the backup matches no point in time during its run. At the nearest one, {misfit[0]}")
        if wrong := differences(self._saved, content):
            self.world.fail(f"the backup has other ballast than the masters: {wrong[:3]}")
        self.cli.last_backup = self._directory, content

    def _check_definitions(self, saved: set[bytes]) -> None:
        if masters := [found for is_master, found in self._seen if is_master]:
            if lacking := set.intersection(*masters) - saved:
                self.world.fail(f"the backup lacks {short(min(lacking))}, which all masters have")
            if extra := saved.difference(*(found for _, found in self._seen)):
                self.world.fail(f"the backup has {short(min(extra))}, which no node has")

    def _misfits(self, content: Content, moment: dict[Item, list[Value]]) -> list[str]:
        return [
            f"{item} was {short(values[0])}, and not {short(content[item])}"
            for item, values in moment.items()
            if content[item] not in or_vanished(self.world, values)
        ]


def backup_of_nothing(world: World, _nodes: list[Node]) -> None:
    """Let cron run ``backup --keep 1`` while the masters are empty. The last backup has keys, and must stay."""
    if world.cli.last_backup is not None and not any(node.key_count for node in world.present if node.is_master):
        directory, content = world.cli.last_backup
        world.cli.call("backup", contact(owner_of(world, world.slots[0])), SERIES, "--keep", 1)
        if any(content[item] for item in content if item in world.cli.canary_keys) and not _exists(world, directory):
            world.fail(f"a backup without keys has displaced {directory}")


class Restore(Load):
    """``restore`` of a directory or a file, with ``--replace``, ``--overwrite``, ``--missing`` or none of them."""

    command, first_write = "restore", ">>> Restoring to"

    def __init__(self, world: World, path: str, content: Content, options: Words) -> None:
        super().__init__(world, content, str(options[0]) if options else "--replace")
        self._path, self._options = path, options

    def command_line(self) -> Words:
        self.begin()
        return "restore", self.contact(), self._path, *self._options

    def before_step(self, node: Node, request: bytes) -> None:
        if self.rule == "--missing":  # It keeps what a client writes meanwhile.
            self.writer.write_named(request)

    def has_succeeded(self) -> bool:
        return self.cli.status == 0 or _has_restored(self.cli)


def restore(world: World, _nodes: list[Node], rule: str = "", part: str = "all") -> None:
    """Restore ``all`` keys of the last backup, those that ``--match`` a pattern, or those of some ``--slots``."""
    if world.cli.last_backup is None:
        return
    directory, saved = world.cli.last_backup
    content: Content = {item: saved.get(item) for item in (*world.clients.items, *world.cli.canary_keys)}
    options: list[str | int] = [rule] if rule else []
    sample = world.rng.choice(world.clients.items)
    if part == "--match":
        tag, _, name = str(sample).partition("}")
        pattern = world.rng.choice((f"{tag}}}*", f"*}}{name}*", f"{sample}*"))
        options += [part, pattern]
        content = {item: value for item, value in content.items() if fnmatch.fnmatchcase(str(item), pattern)}
    elif part == "--slots":
        options += [part, sample.slot]
        content = {item: value for item, value in content.items() if item.slot == sample.slot}
    Restore(world, directory, content, options).execute()


def cron_backup(world: World, _nodes: list[Node], text: str) -> Iterator[Wait]:
    """Pause a restore after it has printed a text, while cron runs ``backup --keep 1`` on its machine."""
    cli = world.cli
    yield Wait(PATIENCE_MS, lambda: cli.is_running and cli.has_printed("Keys: ") and cli.has_printed(text))
    if cli.is_running and cli.has_printed("Keys: ") and cli.last_backup is not None:
        cli.stop()
        cron = cli.beside()
        cron.start("backup", contact(owner_of(world, world.slots[0])), SERIES, "--keep", 1)
        yield Wait(RUN_MS_MAX, lambda: not cron.is_running)
        cli.resume()
        if not _exists(world, cli.last_backup[0]):
            world.fail(f"backup --keep has deleted {cli.last_backup[0]}, which a restore is using")


class Import(Load):
    """``import`` from other servers. They keep their keys."""

    command = "import"

    def __init__(self, world: World, sources: list[ExternalServer], options: Words) -> None:
        super().__init__(world, {}, "--overwrite" if "--replace" in options else "--missing")
        self._sources, self._options = sources, options
        self._changed: set[Item] = set()
        """The canary keys that a client has written at the source during the run."""
        self._creations = world.rng.choice((0, 0, 0, 4))
        """The number of further steps before which it creates a key there."""

    def command_line(self) -> Words:
        self.content = content_of(self.world, self._sources)
        self.begin()
        databases = ["--all-databases"] * any(item.database for item in self.content)
        return "import", self.contact(), "--from", contact(self._sources[0]), *databases, *self._options

    def before_step(self, node: Node, request: bytes) -> None:
        if node in self._sources:
            written = self.writer.write_at_source(node, request, creates=self._creations > 0)
            self._creations -= 1
            self.content |= written
            self._changed |= written.keys()

    def expected_canary_keys(self, before: Content) -> Content:
        return {
            item: value for item, value in super().expected_canary_keys(before).items() if item not in self._changed
        }

    def has_refused(self) -> bool:
        """Also count a run that names the keys which it has refused to copy. :meth:`ended` checks each key."""
        texts = ("The target has a different value", "A replica has left")
        return any(map(self.cli.has_printed, texts)) or super().has_refused()

    def ended(self, *, has_succeeded: bool) -> None:
        left = content_of(self.world, self._sources)
        for item, value in self.content.items():
            if not may_vanish(self.world, value) and left[item] != value:
                self.world.fail(f"import has changed {item} at the source")
        super().ended(has_succeeded=has_succeeded)


def import_backup(world: World, _nodes: list[Node], count: int, *options: str) -> None:
    """Import the data of the last backup from a single server, or from a cluster of ``count`` masters."""
    if world.cli.last_backup is not None:
        sources = _servers_with(world, world.cli.last_backup[0], count)
        Import(world, sources, [option for option in options if option]).execute()
        for server in sources:
            server.kill()


STEPS: Final[Steps] = {
    "backup": lambda world, _nodes, *options: Backup(world, options).execute(),
    "backup-of-nothing": backup_of_nothing,
    "restore": restore,
    "cron-backup": cron_backup,
    "import": import_backup,
}
