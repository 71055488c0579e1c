"""Random changes, compared with a model that edits Python's objects. The document is open, or only text."""

from __future__ import annotations

import copy
import json
from collections.abc import Callable
from typing import Any
from unittest.mock import patch

import jsonpath_rfc9535
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.extensions.documents import value
from tests.extensions.documents.strategies import TREES
from tests.support.examples import examples
from tests.support.sessions import ServerHarness

GONE = object()


def merged(old: Any, change: Any) -> Any:
    if not isinstance(change, dict):
        return change
    result = dict(old) if isinstance(old, dict) else {}
    for name, part in change.items():
        if part is None:
            result.pop(name, None)
        else:
            result[name] = merged(result.get(name), part)
    return result


ANY = (dict, list, str, int, float, bool, type(None))
MODEL: dict[str, tuple[tuple[type, ...], Callable[[Any, Any], Any]]] = {
    "SET NEW XX": (ANY, lambda _, new: new),
    "MERGE NEW": (ANY, merged),
    "DEL": (ANY, lambda *_: GONE),
    "CLEAR": ((dict, list, int, float), lambda old, _: 0 if isinstance(old, float) else type(old)()),
    "TOGGLE": ((bool,), lambda old, _: not old),
    "NUMINCRBY 95": ((int, float), lambda old, _: old + 95),
    'STRAPPEND "\\""': ((str,), lambda old, _: old + '"'),
    "ARRAPPEND NEW NEW": ((list,), lambda old, new: [*old, new, new]),
    "ARRINSERT 0 NEW": ((list,), lambda old, new: [new, *old]),
    "ARRPOP": ((list,), lambda old, _: old[:-1]),
    "ARRTRIM 1 2": ((list,), lambda old, _: old[1:3]),
}
"""For a command and its arguments: the types that it changes, and the new value."""


def rebuilt(tree: Any, places: set[tuple[Any, ...]], command: str, new: Any, at: tuple[Any, ...] = ()) -> Any:
    """Return a tree with the command applied at some places, the inner ones first."""
    if isinstance(tree, (dict, list)):
        pairs = tree.items() if isinstance(tree, dict) else enumerate(tree)
        children = {key: rebuilt(child, places, command, new, (*at, key)) for key, child in pairs}
        children = {key: child for key, child in children.items() if child is not GONE}
        tree = children if isinstance(tree, dict) else list(children.values())
    kinds, change = MODEL[command]
    return change(tree, copy.deepcopy(new)) if at in places and type(tree) in kinds else tree


@pytest.mark.slow
@given(TREES, st.booleans(), st.data())
@settings(max_examples=examples(100))
def test_changes_give_the_document_of_the_model(start: Any, is_open: bool, data: st.DataObject) -> None:
    model = {"a": start, "b": [[1, True], {"a": "x", "b": []}, 2.5]}
    with ServerHarness() as bench, patch.object(value, "OPEN_BYTES_MIN", 0 if is_open else 10**6):
        client = bench.connect()
        client.ask("JSON.SET", "k", "$", json.dumps(model))
        for command, new in data.draw(st.lists(st.tuples(st.sampled_from(list(MODEL)), TREES), min_size=3, max_size=8)):
            nodes = jsonpath_rfc9535.find("$..*", model)
            fitting = [node.path() for node in nodes if type(node.value) in MODEL[command][0]]
            path = data.draw(st.sampled_from([*fitting, "$..*", "$..a", "$.b[1:]"]))
            name, *words = (json.dumps(new) if word == "NEW" else word for word in command.split())
            places = {node.location for node in jsonpath_rfc9535.find(path, model)}

            client.ask(f"JSON.{name}", "k", path, *words)

            model = rebuilt(model, places, command, new)
            expected = json.dumps(model, separators=(",", ":"), ensure_ascii=False).encode()
            stored = bench.server.keyspace.databases[0].peek(b"k")
            if command == "DEL" and not model:  # JSON.DEL deletes the key when it empties the root.
                assert stored is None
                break
            assert (stored.text, stored.size) == (expected, len(expected))
