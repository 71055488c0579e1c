"""Files that change under running servers give a remedy."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
import redis

from hashslot import changes
from tests.support.tutorials import ExampleTerminal
from tests.support.waiting import eventually


@pytest.mark.parametrize(
    ("changed", "finding"),
    [
        ("cluster/node/server.py", "Hashslot's source has changed"),
        ("common.conf", "common.conf has changed"),
        ("nested.conf", "nested.conf has changed"),
        ("users.acl", "users.acl has changed"),
        ("cluster/__pycache__/a.pyc", None),
    ],
)
def test_a_file_that_is_newer_than_the_start_is_named(tmp_path: Path, monkeypatch, changed: str, finding) -> None:
    monkeypatch.setattr(changes, "ROOT", tmp_path)
    texts = {"common.conf": f"include {tmp_path}/nested.conf", "nested.conf": f"aclfile {tmp_path}/users.acl"}
    for name in (*texts, changed):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(texts.get(name, ""))
        os.utime(tmp_path / name, (3, 3) if name == changed else (1, 1))
    status = {"nodes": [{"directory": str(tmp_path / "7000")}]}

    found = changes.newer_files(status, {"directives": {"include": tmp_path / "common.conf"}}, started_s=2)
    assert [finding in text for text in found] == ([True] if finding else [])


@pytest.fixture(params=[("six-node", 7000), ("sentinel", 7100)], ids=lambda parameter: parameter[0])
def started(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[tuple[ExampleTerminal, str, int]]:
    """A running example with one key, on ports that only data/ and the servers know."""
    example, usual = request.param
    with closing(ExampleTerminal(tmp_path, example)) as terminal:
        port = terminal.ports[usual] + terminal.step
        terminal.check(f"make {example} PORT={port}", "…")
        with redis.Redis("127.0.0.1", port) as client:
            client.set("hello", "world")
        yield terminal, example, port


def value_on(port: int) -> object:
    with redis.Redis("127.0.0.1", port) as client:
        return client.get("hello")


def try_to_delete(directory: Path) -> bool:
    """Return whether the directory is gone. It stays if a running server saves a file in it during the deletion."""
    shutil.rmtree(directory, ignore_errors=True)
    return not directory.exists()


@pytest.mark.slow
@pytest.mark.parametrize("is_deleted", [True, False], ids=["deleted data", "edited common.conf"])
def test_an_example_names_a_restart_that_works(started, is_deleted: bool) -> None:
    terminal, example, port = started
    if is_deleted:
        eventually(lambda: try_to_delete(terminal.example / "data"))
    else:
        with (terminal.example / "common.conf").open("a") as file:
            file.write("maxmemory 50mb\n")

    remedy = f"make {example}-stop {example}"
    for target in (example, f"{example}-status"):
        assert f"Restart the servers: {remedy}\n" in terminal.run(f"make {target}").stdout
    restarted = terminal.run(f"{remedy} PORT={port}")
    assert (restarted.returncode, "Restart" in restarted.stdout) == (0, False), restarted.stdout
    assert value_on(port) == (None if is_deleted else b"world")


@pytest.mark.ci
def test_a_moved_example_refuses_to_stop_without_saving_and_keeps_its_data(started) -> None:
    terminal, example, port = started
    old, new = terminal.directory / "examples", terminal.directory / "moved"
    script = f"python moved/{example}/{example.replace('-', '_')}.py"
    old.rename(new)
    try:
        refused = terminal.run(f"{script} stop")
        assert (refused.returncode, "move the checkout back" in refused.stdout) == (1, True), refused.stdout
        new.rename(old)
        terminal.check(f"make {example}-stop", "…")
        old.rename(new)
        terminal.check(f"{script} start", "…")
        assert value_on(port) == b"world"
    finally:
        terminal.run(f"{script} clean")
        new.rename(old)
