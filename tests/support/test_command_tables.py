"""Tests of the copies of command tables."""

from __future__ import annotations

from typing import Any

import pytest

from cluster.base.compat.table import COMPAT_MODES, REDIS_7_0
from cluster.store.acl.catalog import Catalog
from cluster.store.sessions import registry
from cluster.store.sessions.registry import Command, CommandTable, load_command_table
from tests.support.command_tables import build_catalog, copied_table, share_catalog


def plain(value: Any) -> Any:
    """Return all fields of a table or a row, in a form that can be compared."""
    if isinstance(value, CommandTable):
        return plain(vars(value))
    if isinstance(value, Command):
        return [plain(getattr(value, field)) for field in Command.__slots__]
    return [(name, plain(each)) for name, each in value.items()] if isinstance(value, dict) else value


@pytest.mark.slow
@pytest.mark.parametrize("is_strict", [False, True])
@pytest.mark.parametrize("compat_mode", COMPAT_MODES)
def test_a_copy_equals_a_new_table_although_a_server_has_changed_another(compat_mode: str, is_strict: bool) -> None:
    used = copied_table(compat_mode, is_strict=is_strict)
    used.rename(b"get", b"fetch")
    used.offer_atomic_migrations()
    for row in used.all_rows():
        row.latencies.append(1)
        row.calls += 1

    assert plain(copied_table(compat_mode, is_strict=is_strict)) == plain(
        load_command_table(compat_mode, is_strict=is_strict)
    )


def test_a_copy_has_the_handler_that_a_test_declares(monkeypatch: pytest.MonkeyPatch) -> None:
    usual = copied_table(REDIS_7_0).by_name[b"ping"].handler
    with monkeypatch.context() as patch:
        patch.setattr(registry, "_declarations", dict(registry._declarations))
        other = registry.command("ping")(lambda _client, _argv: None)
        assert copied_table(REDIS_7_0).by_name[b"ping"].handler is other

    assert copied_table(REDIS_7_0).by_name[b"ping"].handler is usual


@pytest.mark.parametrize("compat_mode", COMPAT_MODES)
def test_a_shared_catalog_equals_a_new_one(compat_mode: str) -> None:
    shared, new = (Catalog(registry.read_records, COMPAT_MODES[compat_mode]) for _ in range(2))
    share_catalog(shared)
    build_catalog(new)

    assert vars(shared) | {"warn": None} == vars(new) | {"warn": None}
