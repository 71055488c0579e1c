"""Fixtures for the tests of commands. Each server of these tests is checked for the replay invariant."""

import pytest

from tests.support.replay import observe_effects, replayed, without_replay  # noqa: F401
from tests.support.sessions import ServerHarness


@pytest.fixture
def effects(bench: ServerHarness) -> list[list[bytes]]:
    """Return the list to which all replicated commands are added."""
    commands: list[list[bytes]] = []
    observe_effects(bench.server, lambda unit, *_: commands.extend(argv for _index, argv in unit))
    return commands
