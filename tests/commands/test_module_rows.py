"""The rows of the commands for JSON and search, and the ways in which libraries find them."""

from __future__ import annotations

import importlib
import inspect
import subprocess
import sys
from collections.abc import Callable

import pytest

from cluster.base.compat.table import COMPAT_MODES, REDIS_8_0, VALKEY_9_1
from cluster.commands import modules
from cluster.extensions.search import permissions
from cluster.store.sessions.registry import load_command_table, module_commands
from tests.support.pages import REPOSITORY
from tests.support.sessions import HarnessClient, ServerHarness
from tests.support.wire import decode


@pytest.mark.parametrize("is_strict", [False, True])
@pytest.mark.parametrize("compat_mode", COMPAT_MODES)
def test_libraries_find_them_unless_the_node_is_strict(compat_mode: str, is_strict: bool) -> None:
    with ServerHarness(compatible_with=compat_mode, strict_compatibility=is_strict) as bench:
        client = bench.connect()
        signs = [
            b"json.set" in client.ask("COMMAND", "INFO", "json.set"),  # redis-om
            b"ft._list" in client.ask("COMMAND", "LIST", "FILTERBY", "MODULE", "search"),
            b"search" in client.ask("MODULE", "LIST"),  # RedisVL
            b"module:name=ReJSON,ver=80000," in client.ask("INFO", "modules"),
            client.ask("FT._LIST") == b"*0\r\n",
        ]
        assert set(signs) == {not is_strict}
        assert not (is_strict and b"json" in client.ask("ACL", "CAT") + client.ask("ACL", "CAT", "read"))
        assert bench.server.commands.resolve_replicated([b"JSON.SET"]) is not None


def test_every_row_has_its_handler(bench: ServerHarness, client: HarnessClient) -> None:
    table = load_command_table(REDIS_8_0)
    for name in module_commands():
        client.ask(name, *["x"] * (abs(table.by_name[name.encode()].arity) - 1))
    assert bench.server.statistics.internal_errors == 0
    assert client.ask("FT.SUGADD", "a", "b", 1).startswith(b"-ERR unknown command 'FT.SUGADD'")


def _annotations(function: Callable[..., object]) -> tuple[list[str], str]:
    signature = inspect.signature(function)
    return [parameter.annotation for parameter in signature.parameters.values()], signature.return_annotation


def test_the_functions_that_rows_name_have_the_types_of_their_callers() -> None:
    """mypy checks each function against its annotations, but cannot follow a name in a row to the function."""
    for rows, package in ((modules._JSON, "documents"), (modules._SEARCH, "search")):
        for name, (*_, module, _summary) in rows.items():
            handler = getattr(importlib.import_module(f"cluster.extensions.{package}.{module}"), name.replace(".", "_"))
            parameters, result = _annotations(handler)
            assert parameters == ["Session", "list[bytes]"], name
            assert result in ("bytes", "bytes | None"), name
    for finder in {finder for _categories, finder in modules.SEARCH_RIGHTS.values() if finder}:
        assert _annotations(getattr(permissions, finder)) == (["Server", "list[bytes]"], "list[NeededPrefix]"), finder


@pytest.mark.parametrize(
    "request_text", ["JSON.GET a $", "JSON.DEBUG MEMORY a $", "JSON.MGET a b $", "JSON.MSET a $ 1 b $ 2"]
)
def test_cluster_clients_find_the_keys(client: HarnessClient, request_text: str) -> None:
    words = request_text.split()
    first, last, step = decode(client.ask("COMMAND", "INFO", words[0]))[0][3:6]
    keys = [word for word in words if word in "ab"]

    assert words[first : last % len(words) + 1 : step] == keys
    assert decode(client.ask("COMMAND", "GETKEYS", *words)) == [key.encode() for key in keys]


@pytest.mark.parametrize(
    ("compat_mode", "rules", "allowed"),
    [
        *((compat_mode, "+@read", {"JSON.GET", "FT.SEARCH"}) for compat_mode in COMPAT_MODES),
        ("redis-7.0", "+set", {"JSON.SET"}),
        *((compat_mode, "+@json -json.del", {"JSON.GET", "JSON.SET"}) for compat_mode in COMPAT_MODES),
        ("redis-7.0", "+@all -@JSON", {"FT.SEARCH"}),
        ("redis-7.0", "+@json -@write +FT.SEARCH", {"JSON.GET", "FT.SEARCH"}),
        ("redis-7.0", "+json.get -get", {"JSON.GET"}),
        ("redis-7.0", "+@search -@all", set()),
        (VALKEY_9_1, "+@search db=0", {"FT.SEARCH"}),
    ],
)
def test_permissions(compat_mode: str, rules: str, allowed: set[str]) -> None:
    with ServerHarness(compatible_with=compat_mode) as bench:
        client = bench.connect()
        client.ask("ACL", "SETUSER", "u", "~*", *rules.split())
        names = ("JSON.GET", "JSON.SET", "JSON.DEL", "FT.SEARCH")
        client.ask("ACL", "SETUSER", "copy", *decode(client.ask("ACL", "LIST"))[-1].split()[2:])
        for user in ("u", "copy"):
            assert {name for name in names if client.ask("ACL", "DRYRUN", user, name, *"k$1") == b"+OK\r\n"} == allowed


def test_under_the_default_only_those_who_name_them_see_them(client: HarnessClient) -> None:
    client.pipeline(("ACL", "SETUSER", "u", "+@read"), ("ACL", "SETUSER", "v", "+@json", "-json.del"))
    *others, named = decode(client.ask("ACL", "LIST"))

    assert named.endswith(b" -@all +@json -json.del")
    assert b"json" not in b"".join(others) + client.ask("ACL", "CAT") + client.ask("ACL", "CAT", "read")
    assert b"json.get" in client.ask("ACL", "CAT", "json")


@pytest.mark.slow
def test_a_node_that_uses_neither_imports_neither() -> None:
    program = """if True:
        import sys
        import cluster.node.startup.start
        from tests.support.sessions import ServerHarness
        client = ServerHarness().connect()
        client.pipeline(("HSET", "h", "a", 1), ("DUMP", "h"), ("INFO", "modules"), ("COMMAND", "DOCS"))
        print(*sys.modules)
    """
    imported = subprocess.check_output([sys.executable, "-c", program], cwd=REPOSITORY, text=True).split()

    assert "cluster.commands.modules" in imported
    late = (
        "cluster.extensions.documents",
        "cluster.extensions.search",
        "msgspec",
        "jsonpath",
        "snowball",
        "Stemmer",
        "numpy",
        "regex",
    )
    assert [name for name in imported if name.startswith(late)] == []
