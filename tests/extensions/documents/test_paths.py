"""Paths: Redis's spellings, the results beside those of the library, and regular expressions beside Python's."""

from __future__ import annotations

import json
import re
from typing import Any

import jsonpath_rfc9535
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.base.errors import CommandError
from cluster.extensions.documents import path_syntax
from cluster.extensions.documents.paths import compile_path
from cluster.extensions.documents.patterns import is_found
from cluster.extensions.documents.work import STEPS_MAX, Work
from tests.extensions.documents.strategies import PATHS, TREES
from tests.support.examples import examples

TREE = {"a-b": [{"n": 0, "s": "Alloy", "p": "^A"}, {"n": 2**63 + 1, "s": "x\n"}], "$c:1": 3, "d e": False}


@pytest.mark.parametrize(
    ("path", "found"),
    [
        ("$.a-b.[0].n", [0]),
        ("a-b[-1]['s']", ["x\n"]),
        ('["d e"]', [False]),
        ("$c:1", [3]),
        ("..n", [0, 2**63 + 1]),
        ("$.a-b[?(@.n==9223372036854775809)].s", ["x\n"]),
        ("$.a-b[?(@.n==9223372036854775808)].s", []),
        ("$.a-b[?(@.n<$.$c:1&&(@.none||@.p))].n", [0]),
        ("$[?(@==0)]", []),
        ("$[?@==false,'$c:1']", [False, 3]),
        ('$..[?(@.s =~ "(?i)al")].n', [0]),
        ('$..[?(@.s =~ "x$")].n', []),
        ("$..[?(@.s=~@.p)].n", [0]),
        ('$..[?(@.n =~ "0")]', []),
        ("$.a-b[0][?@]", [0, "Alloy", "^A"]),
        ("$.a-b[?(!(@.n > 1) && 0 == @.n)].s", ["Alloy"]),
        ("$[?(@[?(@.n==0)])][0, -2].n", [0, 0]),
        (r"$.a-b[?(@.s =~ '^\\p{Lu}[[:alpha:]]+$')].n", [0]),
    ],
)
def test_spellings_of_redis(path: str, found: list[Any]) -> None:
    assert compile_path(path.encode()).find(TREE) == found


@pytest.mark.parametrize(
    "path", ["", "$.", "$..", "$[", "$[a]", "$.a b", "$[?(@.a==)]", "$[?length(@)>1]", "$['\\x']", "$]"]
)
def test_a_wrong_path_is_refused_with_its_position(path: str) -> None:
    with pytest.raises(CommandError, match="Error occurred on position"):
        compile_path(path.encode())


@pytest.mark.parametrize(("opening", "closing"), [("(", ")"), ("!(", ")"), ("@||", ""), ("@.a||", "")])
def test_the_deepest_path_fits_on_the_stack(opening: str, closing: str) -> None:
    filters, operators = path_syntax.FILTERS_MAX, (path_syntax.PARTS_MAX - 16) // (1 + (opening in ("!(", "@.a||")))
    tree: Any = 1
    for _ in range(filters):
        tree = [tree]
    path = "$" + "[?@" * (filters - 1) + "[?" + opening * operators + "@" + closing * operators + "]" * filters
    assert len(compile_path(path.encode()).find(tree)) <= 1


@pytest.mark.slow
@given(TREES, PATHS)
@settings(max_examples=examples(200))
def test_a_path_of_the_rfc_finds_what_the_library_finds(tree: Any, path: str) -> None:
    assert compile_path(path.encode()).find(tree) == jsonpath_rfc9535.find(path, tree).values()


PATTERNS = st.recursive(
    st.sampled_from(["a", "b", ".", "[^a]", "^", "$", r"\b", "(?i:A)", ""]),
    lambda inner: st.builds(
        str.format, st.sampled_from(["{}{}", "({}|{})", "({})*{}", "({})+?{}", "({}){{2,3}}{}"]), inner, inner
    ),
    max_leaves=5,
)


@pytest.mark.slow
@given(PATTERNS, st.text("ab ", max_size=6))
@settings(max_examples=examples(200))
def test_a_regular_expression_matches_as_in_python(pattern: str, text: str) -> None:
    assert is_found(pattern, text, Work()) == bool(re.search(pattern, text))


@pytest.mark.parametrize("pattern", ["((a{999}){999}){999}", "(" * 30 + "a" + ")+" * 30, "a{99999999}"])
def test_repetitions_do_not_fill_the_memory(pattern: str) -> None:
    with pytest.raises(CommandError, match="can have at most"):
        is_found(pattern, "a", Work())


@pytest.mark.parametrize("path", ["$" + "..*" * 9 + ".x", "$" + "[0,0,0]" * 30 + ".x", "$[?@" + "..*" * 9 + ".x]"])
def test_work_without_a_result_counts(path: str) -> None:
    work = Work()
    work.spend(STEPS_MAX - 10_000)
    with pytest.raises(CommandError, match="steps"):
        compile_path(path.encode()).find(json.loads("[" * 128 + "]" * 128), work)


@pytest.mark.parametrize("pattern", [r"(a)\1", "(?=a)", "(?R)", "("])
def test_an_unsupported_regular_expression_is_refused(pattern: str) -> None:
    with pytest.raises(CommandError, match="unsupported regular expression"):
        is_found(pattern, "a", Work())
