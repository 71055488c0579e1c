"""Replays recorded replies of Redis Stack, and counts the differences by kind.

    python -m checks.search_replies DIR [aggregate expr text-search] [--sample N] [--show N]

DIR is ``integration/compatibility`` of github.com/valkey-io/valkey-search. The check RUNS its ``data_sets.py``,
which builds the documents. The pickles may contain only data. The server runs in this process.

Two replies are equal if both are errors, whatever their texts (the recordings have none), or if they differ only in:

* the order of the properties of a result, and of the elements of a list (TOLIST);
* the order of results, unless the request has SORTBY;
* the first number of FT.AGGREGATE, if the recording has 1 there: Redis documents that number as meaningless;
* the sign of ``nan``, which depends on the CPU;
* a distance between vectors, by at most 0.000001 or that share of it: Redis computes with 32 bits.
"""

from __future__ import annotations

import argparse
import collections
import gzip
import json
import math
import pickle
import random
import runpy
import sys
from pathlib import Path
from typing import Any, Final, NoReturn
from unittest import mock

from cluster.resp.replies import ReplyReader
from tests.support.sessions import HarnessClient, ServerHarness

SUITES: Final = ("aggregate", "expr", "text-search")
NEEDED_SHARE: Final = 0.95
_DISTANCES: Final = (b"__v1_score", b"VECTORDISTANCE")


class _DataUnpickler(pickle.Unpickler):
    def find_class(self, module: str, name: str) -> NoReturn:
        raise pickle.UnpicklingError(f"the recording names code: {module}.{name}")


def read_answers(path: Path) -> list[dict[str, Any]]:
    with gzip.open(path) as file:
        content = _DataUnpickler(file).load()
    answers = content["answers"] if isinstance(content, dict) else content
    return [answer for answer in answers if not answer.get("excluded")]  # Those have no reply.


def _word(value: object) -> bytes:
    return value if isinstance(value, bytes) else str(value).encode()


def ask(client: HarnessClient, *words: object) -> Any:
    reader = ReplyReader()
    reader.feed(client.ask(*map(_word, words)))
    return reader.gets()


def load(client: HarnessClient, data_sets: dict[str, Any], name: str, key_type: str, schema: str) -> None:
    """Replace the server's documents and indexes with those of a data set."""
    if name in data_sets["TEXT_DATASETS"]:
        data = data_sets["compute_text_data_sets"](name, schema_type=schema)[name]
    else:
        data = data_sets["compute_data_sets"]()[name]
    requests = [["FLUSHALL"], *(command.split() for command in data[f"{key_type} creates"])]
    for key, fields in data[f"{key_type} sets"]:
        pairs = [word for pair in fields.items() for word in pair]
        requests.append(["HSET", key, *pairs] if key_type == "hash" else ["JSON.SET", key, "$", json.dumps(fields)])
    for request in requests:
        if isinstance(reply := ask(client, *request), Exception):
            raise SystemExit(f"{request[:2]} of the data set {name!r} failed: {reply}")


def _results(words: list[bytes], reply: list[Any]) -> list[dict[bytes, Any]]:
    """Return each result as a dict of its properties, with its key and its sort key under names of their own."""
    extras = [b" key", b" sort key"][: 1 + (b"WITHSORTKEYS" in words)] if words[0] == b"FT.SEARCH" else []
    results = []
    for start in range(1, len(reply), len(extras) + 1):
        *heads, row = reply[start : start + len(extras) + 1]
        pairs = [*zip(extras, heads, strict=True), *zip(row[::2], row[1::2], strict=True)]
        results.append({name: _comparable(value) for name, value in pairs})
    return results


def _comparable(value: Any) -> Any:
    return sorted(value) if isinstance(value, list) else b"nan" if value == b"-nan" else value


def _identity(result: dict[bytes, Any]) -> str:
    return repr(sorted((name, value) for name, value in result.items() if name not in _DISTANCES))


def _differing(ours: dict[bytes, Any], theirs: dict[bytes, Any]) -> str | None:
    if ours.keys() != theirs.keys():
        return "other properties"
    for name, value in ours.items():
        if name in _DISTANCES:
            if not math.isclose(float(value), float(theirs[name]), rel_tol=1e-6, abs_tol=1e-6):
                return "another distance"
        elif value != theirs[name]:
            return {b" key": "other documents", b" sort key": "another sort key"}.get(name, "another value")
    return None


def difference(answer: dict[str, Any], reply: Any) -> str | None:
    """Return the kind of difference between a recorded answer and our reply, or None."""
    if isinstance(reply, Exception) or answer["exception"]:
        if isinstance(reply, Exception) == answer["exception"]:
            return None
        return "only Redis refuses" if answer["exception"] else "only Hashslot refuses"
    words, recorded = [_word(word).upper() for word in answer["cmd"]], answer["result"]
    if reply[0] != recorded[0] and not (words[0] == b"FT.AGGREGATE" and recorded[0] == 1):
        return "another total"
    ours, theirs = _results(words, reply), _results(words, recorded)
    if len(ours) != len(theirs):
        return "another number of results"
    if b"SORTBY" not in words:
        ours, theirs = (sorted(each, key=lambda one: (one.get(b" key"), _identity(one))) for each in (ours, theirs))
    return next(filter(None, map(_differing, ours, theirs)), None)


def replay(answers: list[dict[str, Any]], data_sets: dict[str, Any], shown: int) -> int:
    """Print the differences, and return the number of equal replies."""
    kinds: collections.Counter[tuple[str, str]] = collections.Counter()
    loaded = None
    with ServerHarness() as bench:
        client = bench.connect()
        for answer in answers:
            wanted = answer["data_set_name"], answer["key_type"], answer.get("schema_type", "default")
            if wanted != loaded:
                load(client, data_sets, *wanted)
                loaded = wanted
            reply = ask(client, *answer["cmd"])
            if kind := difference(answer, reply):
                place = answer["testname"].partition("[")[0], kind
                kinds[place] += 1
                if kinds[place] <= shown:
                    print(
                        f"{place} {wanted} {answer['cmd']}\n  Redis {answer['result']!s:.400}\n  ours  {reply!s:.400}"
                    )
    for (test, kind), count in kinds.most_common():
        print(f"{count:7,}  {test}: {kind}")
    return len(answers) - kinds.total()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("directory", type=Path)
    parser.add_argument("suites", nargs="*", default=SUITES, help="default: all three")
    parser.add_argument("--sample", type=int, help="replay a fixed sample of this size from each suite")
    parser.add_argument("--show", type=int, default=0, help="print this many examples of each kind of difference")
    arguments = parser.parse_args()
    with mock.patch.dict(sys.modules, valkey=mock.Mock()):  # The file imports a client, which this check does not use.
        data_sets = runpy.run_path(str(arguments.directory / "data_sets.py"))
    passes = True
    for suite in arguments.suites:
        answers = read_answers(arguments.directory / f"{suite}-answers.pickle.gz")
        if arguments.sample and arguments.sample < len(answers):
            answers = [answers[at] for at in sorted(random.Random(0).sample(range(len(answers)), arguments.sample))]
        equal = replay(answers, data_sets, arguments.show)
        print(f"{suite}: {equal:,} of {len(answers):,} replies are equal ({equal / len(answers):.1%})")
        passes &= equal >= NEEDED_SHARE * len(answers)
    return 0 if passes else 1


if __name__ == "__main__":
    sys.exit(main())
