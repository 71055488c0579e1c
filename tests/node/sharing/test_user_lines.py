"""Tests of shared users that follow the lines of the configuration."""

from __future__ import annotations

import re
from pathlib import Path
from unittest import mock

import pytest

from cluster.extensions.sharing.records import ADOPTED, PROPOSED, SharedRecord, Version, new_record
from cluster.node.sharing.earlier_lines import EarlierLines
from cluster.node.sharing.user_lines import ConfiguredLines, followed, is_unconfigured
from cluster.simulation.machines.cli import contact
from cluster.simulation.machines.node import CONFIG_PATH, Node
from cluster.store.acl.passwords import SALT_BYTES, hash_password, salted
from tests.node.sharing.test_sharing import FORMER, ask, do, start, until_equal, until_started

MINE, OTHERS, LOST, NONE = "a=000000000:me", "a=000000000:peer", "a=000000000:lost", "a"
COMMAND = ADOPTED + 1
SAME, EDITED, REMOVED, SILENT = {b"u": True}, {b"u": False}, {}, None
Report = dict[bytes, bool] | None


def survey(mine: Report, peer: Report) -> ConfiguredLines:
    return ConfiguredLines("me", {b"u": b"old" if mine == SAME else b"new"} if mine else {}, {"me": mine, "peer": peer})


@pytest.mark.parametrize(
    ("counter", "origin", "mine", "peer", "value", "is_named"),
    [
        (ADOPTED, MINE, REMOVED, REMOVED, None, False),
        (ADOPTED, MINE, EDITED, EDITED, b"new", False),
        (ADOPTED, MINE, REMOVED, SAME, b"old", False),
        (ADOPTED, MINE, EDITED, SAME, b"old", False),
        (ADOPTED, MINE, REMOVED, SILENT, b"old", False),
        (ADOPTED, MINE, REMOVED, EDITED, b"old", True),
        (ADOPTED, OTHERS, REMOVED, REMOVED, b"old", False),
        (ADOPTED, LOST, REMOVED, REMOVED, b"old", True),
        (ADOPTED, NONE, REMOVED, REMOVED, b"old", True),
        (ADOPTED, NONE, EDITED, EDITED, b"old", True),
        (PROPOSED, NONE, REMOVED, REMOVED, b"old", False),
        (COMMAND, NONE, REMOVED, REMOVED, b"old", False),
        (COMMAND, MINE, REMOVED, REMOVED, b"old", True),
        (COMMAND, MINE, EDITED, EDITED, b"old", False),
    ],
)
def test_only_the_witness_follows_an_edit_of_all_nodes_and_other_leftovers_are_named(
    counter: int, origin: str, mine: Report, peer: Report, value: bytes | None, is_named: bool
) -> None:
    record = new_record(1, counter, origin, b"old")

    new = followed(b"u", record, survey(mine, peer))

    assert ((new or record).value, is_unconfigured(b"u", record, survey(mine, peer))) == (value, is_named)
    assert new is None or record.version < new.version


def test_a_node_with_the_line_replaces_a_lost_witness_and_loses_against_a_command() -> None:
    record = new_record(1, ADOPTED, LOST + "+", b"old")

    new = followed(b"u", record, survey(SAME, SILENT))

    assert new is not None and (new.value, new.version.origin) == (b"old", "a=000000001:me")
    assert record.version < new.version < new_record(1, COMMAND, "", b"other").version


@pytest.mark.parametrize(
    ("generation", "counter", "is_back"), [(2, ADOPTED, True), (2, COMMAND, False), (0, ADOPTED, False)]
)
def test_a_line_brings_back_no_user_that_a_command_has_deleted(generation: int, counter: int, is_back: bool) -> None:
    assert (followed(b"u", new_record(generation, counter, MINE, None), survey(EDITED, REMOVED)) is not None) is is_back


@pytest.mark.parametrize(("peer", "is_followed"), [(SAME, True), (EDITED, False), (REMOVED, False), (SILENT, False)])
def test_edits_count_again_once_all_lines_have_equalled_the_result_of_a_command(
    peer: Report, is_followed: bool
) -> None:
    record = new_record(1, COMMAND, MINE, b"old")

    confirmed = followed(b"u", record, survey(SAME, peer)) or record
    edited = followed(b"u", confirmed, survey(EDITED, EDITED))

    assert (edited is not None) is is_followed
    if edited is not None:
        assert edited.value == b"new"
        assert record.version < confirmed.version < edited.version < new_record(1, COMMAND + 1, "", b"").version


def restart(nodes: list[Node], line: str) -> None:
    for node in nodes:
        node.kill()
        text = node.disk.read(CONFIG_PATH) or b""
        node.disk.write(CONFIG_PATH, re.sub(rb"(?m)^user .*", b"user " + line.encode(), text))
        until_started(node)
        node.world.run(1100)
    until_equal(nodes[0].world)


@pytest.mark.slow
def test_a_user_follows_its_line_through_a_change_a_removal_and_a_rollback() -> None:
    world = start(replicas=1)
    nodes = world.nodes
    do(nodes[0], "ACL", "SETUSER", "made", "on", ">three", "+ping")
    world.run(1100)

    def logins(*words: str) -> set[object]:
        return {ask(node, ["AUTH", *words]) for node in nodes}

    restart(nodes[1:], "former on >two ~* +@all")
    assert logins("former", "one") == {b"OK"}
    restart(nodes[:1], "former on >two ~* +@all")
    assert (logins("former", "one"), logins("former", "two")) == ({"WRONGPASS"}, {b"OK"})
    restart(nodes, "other off")
    assert (logins("former", "two"), logins("made", "three")) == ({"WRONGPASS"}, {b"OK"})
    restart(nodes[1:], "former on >one ~* +@all")
    assert logins("former", "one") == {b"OK"}


@pytest.mark.ci
def test_requirepass_follows_an_edit_of_all_files_with_shared_users() -> None:
    world = start(replicas=1)

    def edit(nodes: list[Node], password: str) -> None:
        for node in nodes:
            text = re.sub(rb"(?m)^requirepass .*", b"", node.disk.read(CONFIG_PATH) or b"")
            node.disk.write(CONFIG_PATH, text + f'\nrequirepass "{password}"\n'.encode())
            node.kill()
            until_started(node)
            assert not password or not node.server.acl.default.nopass
            world.run(2200)

    def accepted() -> list[list[bytes]]:
        users = [node.server.acl.default for node in world.nodes]
        return [[word for word in (b"old", b"new") if user.accepts_password(word)] for user in users]

    edit(world.nodes, "old")
    edit(world.nodes[:1], "new")
    assert accepted() == [[b"old"]] * 2
    edit(world.nodes[1:], "new")
    assert accepted() == [[b"new"]] * 2
    world.nodes[0].request([["AUTH", "new"], ["CONFIG", "SET", "requirepass", "old"]], lambda _replies: None)
    world.run(1100)
    edit(world.nodes, "new")
    assert accepted() == [[b"old"]] * 2
    edit(world.nodes, "old")
    edit(world.nodes, "new")
    assert accepted() == [[b"new"]] * 2
    edit(world.nodes, "")
    assert all(node.server.acl.default.nopass for node in world.nodes)
    edit(world.nodes[:1], "old")
    assert accepted() == [[b"old"]] * 2


@pytest.mark.ci
@pytest.mark.parametrize("name", ["former", "made"])
def test_password_that_is_edited_in_all_files_after_a_command_takes_effect(name: str) -> None:
    world = start(replicas=1)
    nodes = world.nodes

    def accepted() -> set[str]:
        words = "one", "two", "three", "four"
        return {word for word in words for node in nodes if ask(node, ["AUTH", name, word]) == b"OK"}

    for password in ("one", "two", "three"):
        do(nodes[0], "ACL", "SETUSER", name, "reset", "on", f">{password}", "~*", "+@all")
        world.run(1100)

    for outdated in ("one", "two"):  # The second is what a CONFIG REWRITE between the commands leaves.
        restart(nodes, f"{name} reset on >{outdated} ~* +@all")
        assert accepted() == {"three"}
    for last in nodes:
        restart([last], f"{name} on >four ~* +@all")
        assert accepted() == {"four" if last is nodes[-1] else "three"}
    restart(nodes, f"{name} on >one ~* +@all")
    assert accepted() == {"one"}


@pytest.mark.ci
@pytest.mark.parametrize("rules", ["default on >{} ~* &* +@all -keys", "app on >{} ~* +@all"])
@pytest.mark.parametrize("is_salted", [False, True])
def test_line_from_between_two_commands_brings_back_no_revoked_password(rules: str, is_salted: bool) -> None:
    world = start(replicas=1)
    nodes, name = world.nodes, rules.split(maxsplit=1)[0]

    for password in ("two", "three"):
        word = f"#{salted(hash_password(password.encode()), lambda: bytes(SALT_BYTES)).decode()}"
        line = rules.replace(">{}", word) if is_salted else rules.format(password)
        command = ["ACL", "SETUSER", name, "resetpass", *line.split()[1:]]
        assert ask(nodes[0], ["AUTH", "former", "one"], command) == b"OK"
        world.run(1100)
    restart(nodes, rules.format("two"))

    assert [ask(nodes[0], ["AUTH", name, word]) == b"OK" for word in ("two", "three")] == [False, True]


@pytest.mark.slow
def test_the_log_and_doctor_name_a_changed_user_whose_line_is_gone_until_a_command_keeps_it() -> None:
    world = start(replicas=1)
    do(world.nodes[0], "ACL", "SETUSER", "former", "&news")
    world.run(1100)

    restart(world.nodes, "other off")

    assert ask(world.nodes[0], FORMER) == b"OK"
    assert world.nodes[0].has_logged("which stay in effect: 'former'")
    world.cli.call("doctor", contact(world.nodes[0]))
    assert world.cli.has_printed("the shared user former")
    do(world.nodes[0], "ACL", "SETUSER", "former")
    world.run(1100)
    world.cli.call("doctor", contact(world.nodes[0]))
    assert not world.cli.has_printed("former")


def test_edited_line_counts_after_hundreds_of_commands(tmp_path: Path) -> None:
    def rules(number: int) -> bytes:
        return b"on #%b ~* +@all" % hash_password(b"%d" % number)

    versions = [Version(0, ADOPTED + 1 + number, "a" * 40, "") for number in range(300)]
    earlier = EarlierLines(str(tmp_path / "earlier"))
    with mock.patch("cluster.node.sharing.earlier_lines.Replacement"):  # 300 fsyncs take long.
        for number, version in enumerate(versions):
            earlier.note({b"app": SharedRecord(version, rules(number))}, {b"app": rules(-1)})

    assert [earlier.is_edit(b"app", versions[-1], rules(number)) for number in (-1, 7, 300)] == [False, False, True]
