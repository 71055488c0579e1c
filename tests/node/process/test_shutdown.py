"""Tests of a shutdown that waits. Those of the command SHUTDOWN are in tests/commands/test_server.py."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from cluster.node.process.shutdown import ShutdownOptions
from tests.support.sessions import ServerHarness


@pytest.mark.parametrize("is_loading", [False, True])
def test_no_final_snapshot_is_saved_if_a_load_has_begun_during_the_wait(
    bench: ServerHarness, monkeypatch: pytest.MonkeyPatch, is_loading: bool
) -> None:
    """It would replace the received file by a part of its data."""
    server, save = bench.server, Mock(return_value=True)
    monkeypatch.setattr(server.saving, "save", save)
    monkeypatch.setattr(server.stopping, "_must_wait", Mock(side_effect=[True, False]))
    assert not server.stopping.begin(ShutdownOptions(save=True))
    if is_loading:
        server.loader.begin_loading(0)

    server.stopping.check()

    assert server.exit_requested.is_set() and save.called is not is_loading
