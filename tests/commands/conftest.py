"""Fixtures for the tests of commands."""

import pytest

from tests.support.sessions import ServerHarness


@pytest.fixture
def effects(bench: ServerHarness, monkeypatch: pytest.MonkeyPatch) -> list[list[bytes]]:
    """Return the list to which all replicated commands are added."""
    commands: list[list[bytes]] = []
    bench.server.keyspace.collects_effects = True
    for hook in ("replicate", "replicate_requests"):
        monkeypatch.setattr(
            bench.server.event_loop, hook, lambda unit, _encoded=None: commands.extend(argv for _index, argv in unit)
        )
    return commands
