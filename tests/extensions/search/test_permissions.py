"""The rule of whole prefixes, and the ACL categories of search."""

from __future__ import annotations

from itertools import product
from pathlib import Path
from typing import Any

import pytest

from cluster.base.compat.table import COMPAT_MODES, REDIS_8_0, VALKEY_9_1
from cluster.commands.modules import SEARCH_RIGHTS
from cluster.store.acl.selectors import READ, Selector
from cluster.store.sessions.registry import module_commands
from tests.support.sessions import HarnessClient, ServerHarness
from tests.support.wire import decode

OK = b"+OK\r\n"
REFUSED = b"-NOPERM this user has no permissions to access all keys with the prefixes of the index\r\n"
REQUESTS = [
    "FT.CREATE new PREFIX 1 {0}: SCHEMA t TAG",
    "FT._CREATEIFNX new PREFIX 1 {0}: SCHEMA t TAG",
    "FT.ALTER {0} SCHEMA ADD u TAG",
    "FT._ALTERIFNX {0} SCHEMA ADD u TAG",
    "FT.ALIASADD new {0}",
    "FT._ALIASADDIFNX new {0}",
    "FT.ALIASUPDATE shop-alias {0}",
    "FT.ALIASUPDATE {0}-alias shop",
    "FT.ALIASDEL {0}-alias",
    "FT._ALIASDELIFX {0}-alias",
    "FT.DROP {0} KEEPDOCS",
    "FT._DROPIFX {0} KEEPDOCS",
    "FT.DROPINDEX {0}",
    "FT._DROPINDEXIFX {0}",
    "FT.INFO {0}",
    "FT.TAGVALS {0} t",
    "FT.SEARCH {0} *",
    "FT.SEARCH {0}-alias *",
    "FT.AGGREGATE {0} *",
    "FT.CURSOR READ {0} 1",
]
"""Requests that need to read the keys of one index."""
WITHOUT_NAME = {"ft.config", "ft._list", "ft._definitions", "ft._part", "ft._purge"}


@pytest.fixture
def bench_settings(tmp_path: Path) -> dict[str, Any]:
    return {"dir": str(tmp_path), "enable_debug_command": "yes"}


def ask(client: HarnessClient, line: str) -> bytes:
    return client.ask(*line.split())


def log_in(bench: ServerHarness, rules: str) -> HarnessClient:
    client = bench.connect()
    assert ask(client, f"ACL SETUSER ann reset on nopass {rules}") == ask(client, "AUTH ann x") == OK
    return client


@pytest.fixture
def admin(client: HarnessClient) -> HarnessClient:
    """The indexes `shop` and `bank`, each with an alias and three documents."""
    for name in ("shop", "bank"):
        assert ask(client, f"FT.CREATE {name} PREFIX 1 {name}: SCHEMA t TAG") == OK
        assert ask(client, f"FT.ALIASADD {name}-alias {name}") == OK
        client.pipeline(*(("HSET", f"{name}:{number}", "t", "x") for number in range(3)))
    return client


def test_no_command_of_search_lacks_its_rights_or_a_test_of_them() -> None:
    names = {name for name in module_commands() if name.startswith("ft.")}

    assert names <= set(SEARCH_RIGHTS)
    assert names - WITHOUT_NAME == {line.split()[0].lower() for line in REQUESTS}


@pytest.mark.usefixtures("admin")
def test_the_defaults_of_all_queries_need_all_keys(bench: ServerHarness) -> None:
    ann = log_in(bench, "+@all ~shop:*")
    assert ask(ann, "FT.CONFIG set DEFAULT_DIALECT 2") == REFUSED
    assert decode(ask(ann, "FT.CONFIG GET DEFAULT_DIALECT")) == [[b"DEFAULT_DIALECT", b"1"]]
    assert ask(log_in(bench, "+@read +@write ~*"), "FT.CONFIG SET DEFAULT_DIALECT 2").startswith(b"-NOPERM")


def test_a_command_without_an_entry_needs_all_keys(
    bench: ServerHarness, admin: HarnessClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delitem(SEARCH_RIGHTS, "ft.info")
    assert ask(log_in(bench, "+@all ~shop:*"), "FT.INFO shop") == REFUSED


@pytest.mark.parametrize("line", REQUESTS)
def test_search_commands_need_read_permission_for_all_keys_under_the_index_prefixes(
    bench: ServerHarness, admin: HarnessClient, line: str
) -> None:
    ann = log_in(bench, "+@all %R~shop:* %W~bank:* ~bank:? ~bank:1*")
    before = ask(admin, "FT._DEFINITIONS")

    assert ask(ann, line.format("bank")) == REFUSED
    assert ask(admin, "FT._DEFINITIONS") == before
    reply = ask(ann, line.format("shop"))
    assert not reply.startswith(b"-") or reply.startswith(b"-Cursor not found")


@pytest.mark.parametrize(
    ("rules", "options", "is_allowed"),
    [
        ("~h:*", "PREFIX 2 h: h:p", True),
        ("~h:*", "PREFIX 1 h", False),
        ("~h:*", "PREFIX 2 h: k:", False),
        ("~h:* ~k:*", "PREFIX 2 h: k:", True),
        ("~h:*", "PREFIX 1 h: PREFIX 1 k:", False),
        ("~h:*", "", False),
        ("~h:*", "PREFIX 0", False),
        ("", "PREFIX 1 h:", False),
        ("%R~*", "", True),
        ("%W~*", "PREFIX 1 h:", False),
        ("~h:", "PREFIX 1 h:", False),
        ("~h:*", "PREFIX 1 h:*", True),
        ("~h:*", "PREFIX 1 *", False),
        (r"~h:\*", "PREFIX 1 h:*", False),
        ("~t[12]:*", "PREFIX 1 t1:", True),
        ("~t[12]:*", "PREFIX 1 t[12]:", False),
        ("~*:public:*", "PREFIX 1 h:public:", True),
        ("~*:public", "PREFIX 1 h:public", False),
        ("(+@all ~h:*)", "PREFIX 1 h:", True),
        ("(+get ~h:*)", "PREFIX 1 h:", False),
        ("~h:* (+@all ~k:*)", "PREFIX 2 h: k:", False),
    ],
)
def test_patterns_cover_prefixes(bench: ServerHarness, rules: str, options: str, is_allowed: bool) -> None:
    reply = ask(log_in(bench, f"+@all {rules}"), f"FT.CREATE i {options} SCHEMA t TAG")
    assert reply == (OK if is_allowed else REFUSED)


@pytest.mark.slow
def test_a_covered_prefix_has_no_forbidden_key(bench: ServerHarness) -> None:
    def texts(letters: bytes, longest: int) -> list[bytes]:
        return [bytes(each) for length in range(longest + 1) for each in product(letters, repeat=length)]

    prefixes, endings, covered = texts(b"a*\\", 2), texts(b"ab*", 2), 0
    for pattern in texts(b"a*?[]^\\", 3):
        for whole in (pattern, pattern + b"*"):
            selector = Selector(bench.server.acl.catalog)
            selector.apply(b"%R~" + whole)
            for prefix in prefixes:
                if selector.allows_prefix(prefix, READ):
                    covered += 1
                    assert all(selector.allows_key(prefix + ending, READ) for ending in endings), (whole, prefix)
    assert covered > 100


@pytest.mark.parametrize(
    "line", ["FT.DROPINDEX shop dd", "FT._DROPINDEXIFX shop DD", "FT.DROP shop", "FT._DROPIFX shop"]
)
def test_deleting_documents_needs_to_write_whole_prefixes(
    bench: ServerHarness, admin: HarnessClient, line: str
) -> None:
    for rules in ("%R~* ~shop:1*", "%W~*", "%R~shop:* (+@all %W~shop:*)"):
        assert ask(log_in(bench, f"+@all {rules}"), line) == REFUSED
    assert ask(admin, "DBSIZE") == b":6\r\n"
    assert ask(log_in(bench, "+@all %R~* %W~shop:*"), line) == OK
    assert ask(admin, "DBSIZE") == b":3\r\n"


def test_lists_have_only_the_readable_indexes(bench: ServerHarness, admin: HarnessClient) -> None:
    ann = log_in(bench, "+@all ~shop:* %W~bank:* (+set ~*)")

    assert decode(ask(ann, "FT._LIST")) == [b"shop"]
    assert ask(ann, "FT._DEFINITIONS").startswith(b"-NOPERM")
    ask(admin, "FT.DROPINDEX bank")
    assert [words[1] for words in decode(ask(ann, "FT._DEFINITIONS"))] == [b"shop", b"shop-alias"]


def test_a_cursor_belongs_to_its_user_and_follows_the_rules(bench: ServerHarness, admin: HarnessClient) -> None:
    ann = log_in(bench, "+@all ~shop:* ~bank:*")
    number = decode(ask(ann, "FT.AGGREGATE bank * LOAD 1 __key WITHCURSOR COUNT 1"))[1]

    assert ask(admin, f"FT.CURSOR READ bank {number}").startswith(b"-Cursor not found")
    assert decode(ask(ann, f"FT.CURSOR READ bank {number}"))[1] == number
    ask(admin, "ACL SETUSER ann resetkeys ~shop:*")
    assert ask(ann, f"FT.CURSOR READ bank {number}") == REFUSED
    assert ask(ann, f"FT.CURSOR READ shop {number}").startswith(b"-Cursor not found")


def test_exec_checks_the_index_that_an_alias_has_by_then(bench: ServerHarness, admin: HarnessClient) -> None:
    ann = log_in(bench, "+@all ~shop:*")
    ann.pipeline(("MULTI",), ("FT.SEARCH", "shop-alias", "*"))
    ask(admin, "FT.ALIASUPDATE shop-alias bank")

    assert ask(ann, "EXEC").startswith(b"*1\r\n-NOPERM")


def test_each_request_of_a_pipeline_is_checked(bench: ServerHarness, admin: HarnessClient) -> None:
    replies = log_in(bench, "+@all ~shop:*").pipeline(*(("FT.SEARCH", name, "*") for name in ("shop", "shop", "bank")))
    assert replies.endswith(REFUSED)


def test_scripts_dry_runs_and_the_log_have_the_same_refusal(bench: ServerHarness, admin: HarnessClient) -> None:
    ann = log_in(bench, "+@all ~shop:*")

    assert b"ACL failure in script" in ann.ask("EVAL", "return redis.call('FT.INFO', 'bank')", 0)
    assert ask(ann, "FT.INFO bank") == REFUSED
    entries = [dict(zip(entry[::2], entry[1::2], strict=True)) for entry in decode(ask(admin, "ACL LOG"))]
    logged = [(entry[b"reason"], entry[b"context"], entry[b"object"]) for entry in entries]
    assert logged == [(b"key", b"toplevel", b"bank"), (b"key", b"lua", b"bank")]
    assert ask(admin, "ACL DRYRUN ann FT.INFO shop") == OK
    assert decode(ask(admin, "ACL DRYRUN ann FT.INFO bank")).endswith(b"all keys of the 'bank' index")


def test_a_load_checks_no_user(admin: HarnessClient) -> None:
    ask(admin, "ACL SETUSER default resetkeys")
    assert ask(admin, "DEBUG RELOAD") == OK
    ask(admin, "ACL SETUSER default allkeys")
    assert sorted(decode(ask(admin, "FT._LIST"))) == [b"bank", b"shop"]


def test_a_path_tells_a_user_who_only_writes_nothing(bench: ServerHarness, client: HarnessClient) -> None:
    ask(client, 'JSON.SET k $ {"card":4}')
    ann = log_in(bench, "+@all %W~*")
    for path in ("$[?(@>3)]", "$[?(@>5)]"):
        assert ask(ann, f"JSON.MSET k {path} 4").startswith(b"-NOPERM")


def test_a_user_of_another_database_has_no_index() -> None:
    with ServerHarness(compatible_with=VALKEY_9_1) as bench:
        ann = log_in(bench, "+@all ~* db=1")
        assert {ask(ann, line.format("shop"))[:7] for line in [*REQUESTS, "FT._LIST"]} == {b"-NOPERM"}


@pytest.mark.parametrize("compat_mode", COMPAT_MODES)
def test_dropping_is_dangerous(compat_mode: str) -> None:
    allowed = {
        "+@write": True,
        "+@all -flushall -flushdb -swapdb": True,
        "+@all -@dangerous +ft.dropindex": True,
        "+@all -@dangerous +@search": True,
        "+@all -@dangerous": False,
        "+@read +@write +@search -@dangerous": False,
    }
    with ServerHarness(compatible_with=compat_mode) as bench:
        admin = bench.connect()
        for rules, is_allowed in allowed.items():
            ask(admin, f"ACL SETUSER ann reset ~* {rules}")
            admin.ask("ACL", "SETUSER", "stored", "reset", *decode(ask(admin, "ACL LIST"))[0].split()[2:])
            for user in ("ann", "stored"):
                assert (ask(admin, f"ACL DRYRUN {user} FT.DROPINDEX i") == OK) == is_allowed, (user, rules)


def test_the_categories_are_those_of_redis_8() -> None:
    documented = {
        "FT.CREATE": "search",
        "FT.INFO": "search",
        "FT.SEARCH": "read search",
        "FT.DROPINDEX": "write slow dangerous search",
        "FT.TAGVALS": "read slow dangerous search",
        "FT.CONFIG": "admin search",
        "FT._LIST": "admin slow search",
        "JSON.GET": "read slow json",
        "JSON.SET": "write slow json",
    }
    with ServerHarness(compatible_with=REDIS_8_0) as bench:
        rows = decode(bench.connect().ask("COMMAND", "INFO", *documented))
    assert [b" ".join(row[6]).decode().replace("@", "") for row in rows] == list(documented.values())
