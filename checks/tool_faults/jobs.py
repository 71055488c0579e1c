"""The commands under test: the servers and data that each needs, its words, and what its success promises."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Mapping, Sequence
from typing import Final

import attrs

from checks.tool_faults import contents
from checks.tool_faults.contents import Contents, Entry, Key, differences, lacking_libraries, lacking_users, read_keys
from checks.tool_faults.site import CLUSTER, FEW, ORACLE, SLOTS_OF, Site, wait_for_copy
from checks.tool_faults.tool import run_cli
from cluster.admin.membership.rolling_restart_plan import Progress
from tests.support.clusters import LONG_NODE_TIMEOUT, SLOTS, key_slot, nodes_seen_by
from tests.support.restarts import restart_command
from tests.support.servers import Server

READ_ONLY: Final = frozenset(
    {"check", "compare", "info", "watch", "doctor", "history", "monitor", "hotkeys", "lost-writes"}
)
"""The commands without a job, which change nothing. The local commands for test servers have none either."""


@attrs.frozen
class Task:
    """A command that is ready to run, and the conditions for its end. Each condition returns what is wrong."""

    words: Sequence[object]
    is_done: Callable[[], list[str]]
    """The condition after exit status 0."""
    is_kept: Callable[[], list[str]]
    """The condition after exit status 1."""
    may_stop_nodes: bool = False
    refusal: str = ""
    """A pattern for the cause, if the command must fail also without a fault."""
    prints: Sequence[str] = ()
    """The texts that the output must have after exit status 0."""


@attrs.frozen
class Job:
    """One way to call a command."""

    prepare: Callable[[Site], Task]
    steps: int
    """About the number of the tool's requests that change a node."""
    roles: Sequence[str] = CLUSTER
    is_repeatable: bool = True
    """True if the same command, after ``fix``, finishes the job when the fault has ended."""
    bystanders: Sequence[str] = ()
    """The roles that the command does not use. They get no fault."""
    moves_data: bool = False
    """True if the job has an oracle, and meets a crash of each node."""

    @property
    def victims(self) -> list[str]:
        return [role for role in self.roles if role not in self.bystanders]


# --- conditions -------------------------------------------------------------------------------------------------------


def _keys(site: Site, contact: str, known: Mapping[Key, Entry]) -> dict[Key, Entry]:
    """Return the keys that the clients of a cluster or a single server see."""
    nodes = site.members(contact) if site[contact].cluster else [site[contact]]
    return read_keys(site[contact], set(known).union(*map(contents.names_on, nodes)))


def _owners(site: Site, contact: str) -> list[Server]:
    ports = {view.port for view in nodes_seen_by(site[contact]).values() if view.slots}
    return [node for node in site.servers.values() if node.port in ports]


def _extras(site: Site, expected: Contents, contact: str = "second") -> list[str]:
    """Compare the libraries of the masters, and the users of the masters and of the cluster's first nodes."""
    owners = _owners(site, contact)
    nodes = [node for node in site.members(contact) if node in owners or node in map(site.servers.get, CLUSTER)]
    problems = [text for node in nodes for text in lacking_users(node, expected)]
    return problems + [text for node in owners for text in lacking_libraries(node, expected)]


def _holds(site: Site, expected: Contents, contact: str = "second") -> list[str]:
    """Compare the cluster with the expected contents."""
    found = _keys(site, contact, expected.keys)
    return differences("the cluster", expected.keys, found) + _extras(site, expected, contact)


def _compare(*words: object) -> list[str]:
    ending = run_cli(["compare", *map(str, words)])
    return _unless(ending.status == 0, f"compare finds a difference: {(ending.out + ending.err)[-600:]}")


def _equals(site: Site, expected: Contents, contact: str = "second") -> list[str]:
    """Let ``compare`` hold each replica against its master, and the cluster against the oracle if there is one."""
    has_replicas = any(view.master_id for view in nodes_seen_by(site[contact]).values())
    problems = _compare(site.address(contact), "--replicas") if has_replicas else []
    if oracle := site.servers.get(ORACLE):
        oracle.call("FLUSHALL")
        oracle.call("FUNCTION", "FLUSH")
        contents.write_keys(oracle, expected.keys)
        contents.write_extras(oracle, expected)
        problems += _compare(oracle.address, site.address(contact))
    return problems


def _unless(is_true: object, problem: str) -> list[str]:
    return [] if is_true else [problem]


def _keeping(site: Site, words: Sequence[object], effect: Callable[[], list[str]], contact: str = "second") -> Task:
    """Return the task of a command that must leave the contents of the cluster as they are."""

    def is_kept() -> list[str]:
        return _holds(site, site.data, contact)

    return Task(words, lambda: is_kept() + effect() or _equals(site, site.data, contact), is_kept)


def _filled(site: Site) -> str:
    """Make the cluster, write its data, and return the address of one of its nodes."""
    site.form()
    site.fill(site.draw("own"))
    return site.address(site.rng.choice(CLUSTER))


def _has_slots(site: Site, role: str, slots: range) -> Callable[[], list[str]]:
    def effect() -> list[str]:
        views = [view for node in site.members(role) for view in nodes_seen_by(node).values()]
        shard = {site[one].port for one in (("first", "replica") if role == "first" else (role,))}
        owners = {view.port for view in views if not view.slots.isdisjoint(slots)}
        is_open = any(view.is_master and (view.migrating or view.importing) for view in views)
        return _unless(owners <= shard, "the slots have not moved") + _unless(not is_open, "a slot is open")

    return effect


def _follows(site: Site, role: str, master: str) -> list[str]:
    return _unless(
        site[role].info("replication").get("master_port") == str(site[master].port), f"{role} is not a replica"
    )


# --- slots ------------------------------------------------------------------------------------------------------------


def _reshard(*options: object) -> Callable[[Site], Task]:
    def prepare(site: Site) -> Task:
        contact = _filled(site)
        target, slots = site.rng.choice((("second", range(FEW)), ("first", SLOTS_OF["second"][:-1])))
        words = ["reshard", contact, "--to", site.address(target), "--ranges", f"{slots[0]}-{slots[-1]}", *options]
        return _keeping(site, words, _has_slots(site, target, slots))

    return prepare


def _rebalance(*options: object) -> Callable[[Site], Task]:
    def prepare(site: Site) -> Task:
        weights = f"{site.address('first')}={SLOTS - 2 * FEW}", f"{site.address('second')}={2 * FEW}"
        words = ["rebalance", _filled(site), *options, "--weight", *weights]
        return _keeping(site, words, _has_slots(site, "second", range(FEW)))

    return prepare


def _fix(site: Site) -> Task:
    """Leave a slot open, with one of its keys at the target."""
    contact, first, second = _filled(site), site["first"], site["second"]
    name = site.rng.choice([name for index, name in site.data.keys if index == 0 and key_slot(name) < FEW])
    slot = key_slot(name)
    second.call("CLUSTER", "SETSLOT", slot, "IMPORTING", site.node_id("first"))
    first.call("CLUSTER", "SETSLOT", slot, "MIGRATING", site.node_id("second"))
    first.call("MIGRATE", "127.0.0.1", second.port, name, 0, 60_000)
    wait_for_copy(first, site["replica"])
    return _keeping(site, ["fix", contact, "--pipeline", 2], _has_slots(site, "second", range(slot, slot + 1)))


# --- members ----------------------------------------------------------------------------------------------------------


def _create(site: Site) -> Task:
    def is_done() -> list[str]:
        states = {node.cluster_info()["cluster_state"] for node in site.servers.values()}
        return _unless(states == {"ok"} and len(site.members("new")) == len(site.servers), "there is no cluster")

    return Task(["create", *map(site.address, site.servers)], is_done, list)


def _is_member(site: Site, role: str) -> list[str]:
    return _unless(all(site[role] in site.members(one) for one in CLUSTER), f"a node does not know {role}")


def _meet(site: Site) -> Task:
    return _keeping(site, ["meet", _filled(site), site.address("new")], lambda: _is_member(site, "new"))


def _add_node(*, as_replica: bool) -> Callable[[Site], Task]:
    def prepare(site: Site) -> Task:
        def effect() -> list[str]:
            problems = lacking_users(site["new"], site.data) + lacking_libraries(site["new"], site.data)
            return problems + _is_member(site, "new") + (_follows(site, "new", "second") if as_replica else [])

        options = ["--master-id", site.address("second")] * as_replica
        return _keeping(site, ["add-node", site.address("new"), _filled(site), *options], effect)

    return prepare


def _replicate(site: Site) -> Task:
    _filled(site)
    words = ["replicate", site.address("replica"), site.address("second")]
    return _keeping(site, words, lambda: _follows(site, "replica", "second"))


def _del_node(role: str, *options: object) -> Callable[[Site], Task]:
    def prepare(site: Site) -> Task:
        if role == "second" and site[role].kind == "real":
            site.has_databases = False  # Without slots it follows first, and Redis 7.0 crashes on loading database 1.
        _filled(site)
        others = [other for other in CLUSTER if other != role]

        def effect() -> list[str]:
            return [f"{other} still knows {role}" for other in others if site[role] in site.members(other)]

        words = ["del-node", site.address(site.rng.choice(others)), site.node_id(role), *options]
        return _keeping(site, words, effect, contact="first")

    return prepare


def _hand_over(site: Site) -> Task:
    def effect() -> list[str]:
        is_replaced = site["new"] in _owners(site, "second") and site["first"] not in site.members("second")
        is_stored = site["new"].info("persistence")["aof_enabled"] == "1"
        return _unless(is_replaced, "first was not replaced") + _unless(is_stored, "new has no append-only file")

    task = _keeping(site, ["hand-over", _filled(site), f"{site.address('first')}={site.address('new')}"], effect)
    if site.rng.random() < 0.2:
        return attrs.evolve(task, refusal="lacks the user")
    contents.write_extras(site["new"], Contents(users=site.data.users))
    return task


def _shrink(site: Site) -> Task:
    """Remove a master whose shard stays, so that its replica must take over."""

    def effect() -> list[str]:
        problems = [f"{role} still knows first" for role in CLUSTER[1:] if site["first"] in site.members(role)]
        return problems + _unless(site["replica"] in _owners(site, "second"), "replica has not taken over")

    _filled(site)
    return _keeping(site, ["shrink", site.address("second"), site.address("first"), "--replicas", 0], effect)


def _switchover(site: Site) -> Task:
    def effect() -> list[str]:
        return _unless(site["replica"] in _owners(site, "second"), "replica has not taken over")

    return _keeping(site, ["switchover", _filled(site), site.address(site.rng.choice(("first", "replica")))], effect)


def _shutdown(site: Site) -> Task:
    contact = _filled(site)
    pids = {node: node.pid for node in site.servers.values()}

    def effect() -> list[str]:
        return [f"{node.address} has not stopped" for node, pid in pids.items() if node.pid == pid]

    return attrs.evolve(_keeping(site, ["shutdown", contact, "--wait", 5], effect), may_stop_nodes=True)


def _rolling_restart(site: Site) -> Task:
    """Give ``second`` a replica. With ``--resume``, a repetition ends with the first roles too."""
    site.has_databases &= all(node.kind != "real" for node in site.servers.values())
    contact = _filled(site)
    ending = run_cli(["add-node", site.address("new"), contact, "--master-id", site.address("second")])
    assert ending.status == 0, ending
    wait_for_copy(site["second"], site["new"])
    pids = {node: node.pid for node in site.servers.values()}

    def effect() -> list[str]:
        problems = [f"{node.address} has not restarted" for node, pid in pids.items() if node.pid == pid]
        return problems + _follows(site, "replica", "first") + _follows(site, "new", "second")

    command = site.stack.enter_context(restart_command(site.servers.values()))
    roles = Progress(tuple(map(site.node_id, SLOTS_OF)))
    return _keeping(site, ["rolling-restart", contact, "--command", command, "--resume", roles, "--wait", 60], effect)


# --- settings ---------------------------------------------------------------------------------------------------------


def _copy_config(site: Site) -> Task:
    _filled(site)
    extra = attrs.evolve(site.draw("other"), keys={})
    contents.write_extras(site["second"], extra)

    def effect() -> list[str]:
        return lacking_users(site["first"], extra) + lacking_libraries(site["first"], extra)

    words = ["copy-config", site.address("second"), site.address("first"), "--acl-user=other", "--library=other"]
    return _keeping(site, words, effect)


def _call(site: Site) -> Task:
    contact, extra = _filled(site), Contents(libraries=site.draw("other").libraries)
    words = ["call", "--only-masters", contact, "FUNCTION", "LOAD", "REPLACE", extra.libraries["other"]]
    return _keeping(site, words, lambda: _extras(site, extra))


def _config_set(site: Site) -> Task:
    def effect() -> list[str]:
        lacking = [node for node in site.servers.values() if node.call("CONFIG", "GET", "hz")[1] != b"11"]
        lacking += [node for node in site.servers.values() if "hz 11" not in node.write_conf().read_text()]
        return [f"{node.address} or its file has the old value" for node in lacking]

    return _keeping(site, ["config", "set", _filled(site), "hz", 11], effect)


def _set_timeout(site: Site) -> Task:
    timeout = b"%d" % (LONG_NODE_TIMEOUT + 1)

    def effect() -> list[str]:
        values = {node.call("CONFIG", "GET", "cluster-node-timeout")[1] for node in site.servers.values()}
        return _unless(values == {timeout}, "a node has the old timeout")

    return _keeping(site, ["set-timeout", _filled(site), timeout.decode()], effect)


# --- keys -------------------------------------------------------------------------------------------------------------


def _backup(site: Site) -> Task:
    contact, directory = _filled(site), site.directory / "backup"

    def effect() -> list[str]:
        ending = run_cli(["restore", site.address("spare"), str(directory), "--replace", "--yes"])
        if ending.status != 0:
            return [f"the backup cannot be restored: {ending.out}{ending.err}"]
        problems = differences("the backup", site.data.keys, _keys(site, "spare", site.data.keys))
        problems += _compare(directory, contact) + _compare(directory, site.address("spare"))
        return problems + lacking_users(site["spare"], site.data) + lacking_libraries(site["spare"], site.data)

    return _keeping(site, ["backup", contact, directory], effect)


def _fill_source(site: Site) -> Contents:
    data = site.draw("other", fits=False)
    contents.write_keys(site["source"], data.keys)
    contents.write_extras(site["source"], data)
    return data


def _restore(*, replaces: bool) -> Callable[[Site], Task]:
    def prepare(site: Site) -> Task:
        site.form()
        own, directory = site.draw("own"), site.directory / "backup"
        site.fill(own if replaces else attrs.evolve(own, keys={}))
        saved = _fill_source(site)
        ending = run_cli(["backup", site.address("source"), str(directory)])
        assert ending.status == 0, ending
        site["source"].kill9()

        def is_done() -> list[str]:
            kept = Contents(users=own.users, libraries={} if replaces else own.libraries)
            return _holds(site, saved | kept) or _equals(site, saved | Contents(libraries=own.libraries))

        def is_kept() -> list[str]:
            """Demand the old keys, or all new ones. If a fault hits --replace half way, a repetition must finish."""
            if replaces and site.was_sound_at_start:
                return _extras(site, Contents(users=own.users))
            found = _keys(site, "second", site.data.keys)
            if replaces and not differences("the cluster", saved.keys, found):
                return _extras(site, Contents(users=own.users))  # Only a replica or a user was left out.
            arrived = {key: entry for key, entry in saved.keys.items() if key in found}
            return differences("the cluster", {**site.data.keys, **arrived}, found) + _extras(site, site.data)

        return Task(
            ["restore", site.address(site.rng.choice(CLUSTER)), directory, *["--replace"] * replaces], is_done, is_kept
        )

    return prepare


def _import(site: Site) -> Task:
    contact = _filled(site)
    site.has_databases = site.rng.random() < 0.2  # A single server's database 1 is not imported, which is an error.
    data = _fill_source(site)
    site["source"].call("CONFIG", "SET", "repl-diskless-sync", site.rng.choice(("yes", "no")))  # A snapshot, or SCAN.

    def source_problems() -> list[str]:
        return differences("the source", data.keys, _keys(site, "source", data.keys))

    def is_done() -> list[str]:
        expected = site.data | attrs.evolve(data, users={})
        return source_problems() + _holds(site, expected) or _equals(site, expected)

    def is_kept() -> list[str]:
        found = _keys(site, "second", (site.data | data).keys)
        expected = {**site.data.keys, **{key: entry for key, entry in data.keys.items() if key in found}}
        return source_problems() + differences("the cluster", expected, found) + _extras(site, site.data)

    words = ["import", contact, "--from", site.address("source")]
    return Task(words, is_done, is_kept, refusal="database|DB 1" * site.has_databases)


# --- listings ---------------------------------------------------------------------------------------------------------


def _slowlog(site: Site) -> Task:
    contact = _filled(site)
    for role in CLUSTER:
        site[role].call("CONFIG", "SET", "slowlog-log-slower-than", 0)
        site[role].call("ECHO", f"logged-by-{role}")
        site[role].call("CONFIG", "SET", "slowlog-log-slower-than", -1)
    return Task(["slowlog", contact, "--count", 1000], list, list, prints=[f"logged-by-{role}" for role in CLUSTER])


def _bigkeys(site: Site) -> Task:
    contact, names = _filled(site), []
    for role, slots in SLOTS_OF.items():
        names.append(next(name for number in itertools.count() if key_slot(name := b"big-%d" % number) in slots))
        site[role].call("SET", names[-1], bytes(1 << 20))
    return Task(["bigkeys", contact], list, list, prints=[name.decode() for name in names])


_WITH_NEW: Final = (*CLUSTER, "new")
_WITH_SOURCE: Final = (*CLUSTER, "source")
_KEY_BY_KEY: Final = ("--key-by-key", "--pipeline", 4)
JOBS: Final = {
    "create": Job(_create, 8, ("new", "new-2", "new-3"), is_repeatable=False),
    "meet": Job(_meet, 1, _WITH_NEW),
    "add-node": Job(_add_node(as_replica=False), 4, _WITH_NEW, is_repeatable=False),
    "add-node --slave": Job(_add_node(as_replica=True), 4, _WITH_NEW, is_repeatable=False, moves_data=True),
    "replicate": Job(_replicate, 1, moves_data=True),
    "del-node": Job(_del_node("replica"), 3, is_repeatable=False),
    "del-node --move-slots": Job(_del_node("second", "--move-slots"), 4, is_repeatable=False, moves_data=True),
    "hand-over": Job(_hand_over, 9, _WITH_NEW, is_repeatable=False, moves_data=True),
    "shrink": Job(_shrink, 5, moves_data=True),
    "switchover": Job(_switchover, 2, is_repeatable=False),
    "shutdown": Job(_shutdown, 8),
    "rolling-restart": Job(_rolling_restart, 4, _WITH_NEW),
    "reshard": Job(_reshard(), 1, moves_data=True),
    "reshard --key-by-key": Job(_reshard(*_KEY_BY_KEY), 10, moves_data=True),
    "rebalance": Job(_rebalance(), 1, moves_data=True),
    "rebalance --key-by-key": Job(_rebalance(*_KEY_BY_KEY), 10, moves_data=True),
    "fix": Job(_fix, 6, moves_data=True),
    "copy-config": Job(_copy_config, 3),
    "config set": Job(_config_set, 6),
    "call": Job(_call, 2),
    "set-timeout": Job(_set_timeout, 6),
    "backup": Job(_backup, 6, (*CLUSTER, "spare"), bystanders=("spare",), moves_data=True),
    "restore": Job(_restore(replaces=False), 12, _WITH_SOURCE, bystanders=("source",), moves_data=True),
    "restore --replace": Job(_restore(replaces=True), 14, _WITH_SOURCE, bystanders=("source",), moves_data=True),
    "import": Job(_import, 12, _WITH_SOURCE, moves_data=True),
    "slowlog": Job(_slowlog, 3),
    "bigkeys": Job(_bigkeys, 2),
}
"""The jobs by their names. The first word of a name is the command."""
