"""The settings of search, FT.TAGVALS, and the figures of FT.INFO about the use of an index."""

from __future__ import annotations

import pytest

from tests.extensions.search.test_commands import OK, ask, info, pairs
from tests.support.sessions import HarnessClient
from tests.support.wire import decode


@pytest.fixture(autouse=True)
def _index(client: HarnessClient) -> None:
    ask(client, "FT.CREATE i SCHEMA t TEXT g TAG n NUMERIC")
    client.pipeline(("HSET", "a", "t", "x x", "g", "Red,Ärger", "n", 1), ("HSET", "b", "g", "red,blue", "n", 2))


@pytest.mark.parametrize("setter", ["CONFIG SET search-default-dialect", "FT.CONFIG SET default_dialect"])
def test_the_default_dialect_holds_unless_a_query_names_one(client: HarnessClient, setter: str) -> None:
    assert b"Syntax error" in ask(client, "FT.SEARCH i @n>1")
    assert (ask(client, f"{setter} 2"), ask(client, f"{setter} 0")[:1]) == (OK, b"-")
    assert decode(ask(client, "FT.SEARCH i @n>1 NOCONTENT")) == [1, b"b"]
    assert b"Syntax error" in ask(client, "FT.AGGREGATE i @n>1 DIALECT 1")
    assert decode(ask(client, "FT.CONFIG GET *DIALECT")) == [[b"DEFAULT_DIALECT", b"2"]]


def test_the_default_scorer_holds(client: HarnessClient) -> None:
    assert ask(client, "CONFIG SET search-default-scorer DISMAX") == OK
    assert decode(ask(client, "FT.SEARCH i x NOCONTENT WITHSCORES")) == [1, b"a", b"2"]


def test_an_option_that_cannot_be_obeyed_is_refused_by_name(client: HarnessClient) -> None:
    assert ask(client, "FT.CONFIG SET MINPREFIX 1") == OK
    assert ask(client, "FT.CONFIG SET MINPREFIX 3").startswith(b"-MINPREFIX is not modifiable")
    assert b"MINSTEMLEN is not supported" in ask(client, "FT.CONFIG SET MINSTEMLEN 3")


def test_tagvals_lists_the_tags_of_the_present_documents(client: HarnessClient) -> None:
    assert decode(ask(client, "FT.TAGVALS i g")) == [b"blue", b"red", "ärger".encode()]
    ask(client, "DEL a")
    assert decode(ask(client, "FT.TAGVALS i g")) == [b"blue", b"red"]
    assert [ask(client, f"FT.TAGVALS i {name}") for name in "nz"] == [b"-Not a tag field\r\n", b"-No such field\r\n"]


def test_upper_and_lower_know_letters_beyond_ascii(client: HarnessClient) -> None:
    reply = decode(ask(client, "FT.AGGREGATE i x APPLY upper('ä') AS u APPLY lower('Ж') AS l"))
    assert reply[1] == [b"u", "Ä".encode(), b"l", "ж".encode()]


def test_info_has_the_cursors_and_dialects_in_use(client: HarnessClient) -> None:
    ask(client, "FT.AGGREGATE i * WITHCURSOR COUNT 1 DIALECT 3")
    assert pairs(info(client)[b"cursor_stats"])[b"index_total"] == 1
    assert info(client)[b"dialect_stats"][1::2] == [0, 0, 1, 0]


def test_a_sortable_text_in_json_is_not_normalized(client: HarnessClient) -> None:
    ask(client, "FT.CREATE j ON JSON SCHEMA $.t TEXT SORTABLE")
    assert info(client, "j")[b"attributes"][0][-2:] == [b"SORTABLE", b"UNF"]


def test_info_has_a_section_for_search(client: HarnessClient) -> None:
    assert b"# Search\r\nsearch_number_of_indexes:1\r\n" in ask(client, "INFO search")
