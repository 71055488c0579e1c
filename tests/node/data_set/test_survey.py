"""What a start finds out about the files before it loads one."""

from __future__ import annotations

import os

import attrs
import pytest

from cluster.node.data_set.records.file_digests import aof_paths, content_digest
from cluster.node.data_set.survey import take_survey
from cluster.store.persistence.snapshot import AOF_FIELD, HISTORY_FIELD, LEDGER_FIELD, SAVE_FIELD
from cluster.store.recovery.file_records import Stamp
from cluster.store.recovery.start_plan import FoundAof, FoundSnapshot, Survey
from tests.node.data_set.harness import REPLICA, A, Home, history, snapshot
from tests.support.situations import Facts, given

DELETE = b"*2\r\n$3\r\nDEL\r\n$1\r\nk\r\n"


def survey(home: Home) -> Survey:
    home.server.aof.directory.load()
    return take_survey(home.server, is_aof_of_redis_6=False)


def put_aof(home: Home, base: bytes | None, *incrs: bytes, base_number: int = 1) -> None:
    files = {f"a.{base_number}.base.rdb seq {base_number} type b": base} if base is not None else {}
    files |= {f"a.{number}.incr.aof seq {number} type i": incr for number, incr in enumerate(incrs, 1)}
    (folder := home.path / "appendonlydir").mkdir(exist_ok=True)
    (folder / "appendonly.aof.manifest").write_text("".join(f"file {line}\n" for line in files))
    for second, (line, content) in enumerate(files.items(), 100):
        (folder / line.split()[0]).write_bytes(content)
        os.utime(folder / line.split()[0], (second, second))


def test_survey_of_an_empty_directory_has_only_the_role_and_a_declared_restore(home: Home) -> None:
    server = home.create()
    assert survey(home) == Survey()

    (home.path / "dump.rdb.files").write_text("restore\n")
    given(server, REPLICA, {"data.refill.replicas.unfinished": 2})
    assert survey(home) == Survey(is_declared=True, is_replica=True, unfinished_refills=2)

    state = home.join().state
    assert not survey(home).is_durable
    state.durable_members = ("a",)
    assert survey(home).is_durable


@pytest.mark.parametrize(
    ("aux", "fields"),
    [
        ({}, {}),
        (
            {SAVE_FIELD: "run 3", AOF_FIELD: "name on 1.1.5", HISTORY_FIELD: history((A, 5)), b"ctime": 10**18},
            {
                "save": ("run", 3),
                "stamp": Stamp("name", "on", "1.1.5"),
                "history": history((A, 5)),
                "made_unix_s": 10**18,
            },
        ),
        ({SAVE_FIELD: "run x", AOF_FIELD: "name on", b"ctime": 10**19}, {}),
        ({SAVE_FIELD: "run", AOF_FIELD: "name on 1.1.5 more", b"ctime": -1}, {}),
    ],
    ids=["bare", "whole", "short", "long"],
)
def test_survey_takes_the_valid_fields_of_a_snapshot(home: Home, aux: Facts, fields: Facts) -> None:
    (path := home.path / "dump.rdb").write_bytes(snapshot("k", aux))
    home.create()

    assert survey(home).snapshot == FoundSnapshot(True, content_digest([str(path)]), False, is_rdb=True, **fields)


@pytest.mark.parametrize(
    ("base", "incrs", "fields"),
    [
        (snapshot(), [b""], {"end": (1, 1, 0)}),
        (snapshot("k"), [b""], {"end": (1, 1, 0), "is_empty": False, "is_untouched": False}),
        (snapshot("", {LEDGER_FIELD: 1}), [b""], {"end": (1, 1, 0), "is_untouched": False}),
        (snapshot(), [b"", DELETE], {"end": (1, 2, 20), "last_bytes": 20, "is_empty": False, "is_untouched": False}),
        (None, [b"*"], {"end": (0, 1, 1), "last_bytes": 1, "is_torn": True, "is_empty": False, "is_untouched": False}),
        (
            None,
            [DELETE[:-1]],
            {"end": (0, 1, 19), "last_bytes": 19, "is_torn": True, "is_empty": False, "is_untouched": False},
        ),
        (snapshot(), [], {"end": (1, 0, 18)}),
    ],
    ids=["new", "base", "ledger", "incr", "one byte", "torn", "only base"],
)
def test_survey_finds_the_end_of_an_aof_and_whether_it_has_ever_had_data(
    home: Home, base, incrs, fields: Facts
) -> None:
    put_aof(home, base, *incrs)
    home.create()

    found, paths = survey(home).aof, aof_paths(home.server)

    assert found == FoundAof(True, content_digest(paths), is_listed=True, changed_unix_s=99 + len(paths), **fields)


def test_empty_aof_that_was_rewritten_has_had_data(home: Home) -> None:
    put_aof(home, snapshot(), b"", base_number=2)
    home.create()

    assert not survey(home).aof.is_untouched


def test_survey_marks_files_that_cannot_be_read(home: Home) -> None:
    put_aof(home, snapshot("k"), b"")
    (home.path / "dump.rdb").mkdir()
    (home.path / "appendonlydir/a.1.incr.aof").unlink()
    home.create()

    found = survey(home)

    assert found.snapshot == FoundSnapshot(exists=True, is_readable=False)
    assert attrs.evolve(found.aof, digest="") == FoundAof(True, "", is_readable=False, is_listed=True)


@pytest.mark.parametrize(
    ("appendonly", "base", "is_shared"), [(True, "", True), (True, "k", False), (False, "", False)]
)
def test_survey_asks_for_a_neighbour_only_if_a_new_aof_would_take_the_snapshot(
    home, appendonly, base, is_shared
) -> None:
    put_aof(home, snapshot(base), b"")
    home.create({"data_locks.is_snapshot_shared()": True}, appendonly=appendonly)
    assert not survey(home).snapshot.is_shared
    (home.path / "dump.rdb").write_bytes(snapshot("k"))

    assert survey(home).snapshot.is_shared is is_shared


@pytest.mark.parametrize("name", ["dump.rdb", "appendonlydir/appendonly.aof.1.base.rdb"])
def test_survey_notices_a_file_that_was_copied_into_its_place(home: Home, name: str) -> None:
    home.start(appendonly=True).saving.save()
    os.utime(home.path / name, (1, 1))

    found = survey(home)

    assert (found.snapshot.was_copied, found.aof.was_copied) == (name == "dump.rdb", name != "dump.rdb")
