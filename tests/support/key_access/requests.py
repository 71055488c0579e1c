"""Seeded random requests for any command, meant to make two parsers of the same request disagree.

The syntax comes from COMMAND DOCS. Options are repeated and reordered, and the command's own keywords serve as names of
keys, members, groups and consumers, as in ``XREADGROUP NOACK GROUP STREAMS STREAMS STREAMS COUNT >``.
"""

from __future__ import annotations

from collections.abc import Iterator
from random import Random
from typing import Any, Final

import attrs

from cluster.store.persistence.dump_payload import dump
from cluster.store.sessions.documentation import docs_of
from cluster.store.sessions.registry import Command

Argument = dict[str, Any]

SCRIPT: Final = "return(redis.call('get',KEYS[1]))"
LIBRARY: Final = (
    "#!lua name=oracle\nredis.register_function{function_name='read', flags={'no-writes'}, "
    "callback=function(keys) return redis.call('get', keys[1]) end}"
)

_SYNTAX: Final = {
    name: syntax
    for names, syntax in {
        "json.arrappend json.arrindex": "key $.list 1",
        "json.arrinsert json.arrtrim": "key $.list 0 0",
        "json.arrlen json.arrpop json.clear json.del json.forget json.resp json.type": "key $.list",
        "json.debug": "MEMORY key",
        "json.get": "key [INDENT,name] [NEWLINE,name] [$]",
        "json.merge json.set": "key $.number 5 [XX]",
        "json.mget": "key [key] [key] $",
        "json.mset": "key $ 5 [key,$,6]",
        "json.numincrby json.nummultby json.numpowby": "key $.number 3",
        "json.objkeys json.objlen": "key $",
        "json.strappend": 'key $.text "more"',
        "json.strlen": "key $.text",
        "json.toggle": "key $.flag",
        "vadd": "key VALUES 2 3 1 name [SETATTR,{}] [CAS]",
        "vcard vdim vinfo vrandmember": "key",
        "vemb vgetattr vismember vlinks vrem": "key name",
        "vsetattr": 'key name {"a":1}',
        "vsim": "key ELE name [WITHSCORES] [COUNT,2]",
        "increx": "key [BYINT,2] [EX,100]",
        "xackdel": "key group [DELREF] IDS 1 1-1",
        "xdelex": "key [DELREF] IDS 1 1-1",
        "xnack": "key group FAIL IDS 1 1-1",
        "xcfgset": "key IDMP-DURATION 50 [IDMP-MAXSIZE,5]",
        "ft._list ft._definitions": "",
        "ft.create ft._createifnx": "name [ON,HASH] [PREFIX,1,key] [PREFIX,2,key,key] SCHEMA text TEXT",
        "ft.alter ft._alterifnx": "index SCHEMA ADD name TEXT",
        "ft.aliasadd ft.aliasupdate ft._aliasaddifnx": "name index",
        "ft.aliasdel ft._aliasdelifx": "alias",
        "ft.drop ft._dropifx": "index [KEEPDOCS] [DD]",
        "ft.dropindex ft._dropindexifx": "index [DD] [KEEPDOCS]",
        "ft.info": "index",
        "ft._part ft._purge": "name",
        "ft.search": "alias * [INKEYS,2,key,key] [RETURN,1,text] [SORTBY,text] [LIMIT,0,5] [NOCONTENT]",
        "ft.aggregate": "index * [LOAD,*] [LOAD,1,@text] [LIMIT,0,5] [WITHCURSOR,COUNT,1]",
        "ft.cursor": "READ index 1",
        "ft.tagvals": "index tag",
    }.items()
    for name in names.split()
}
"""The commands whose arguments COMMAND DOCS does not describe. ``[A,B]`` is an option of two words."""

_VALUES: Final = {
    name: values.split()
    for names, values in {
        "id lastid last-id max-deleted-id max_deleted_entry_id threshold": "1-1 1-1 2-1 9-1 0 > > $ *",
        "start min lowerbound": "0 0 0 - -",
        "end stop max upperbound": "0 9 + +",
        "min-idle-time cursor": "0",
        "encoding": "u8",
        "operation": "AND OR",
        "subcommand": "GETREG TODENSE",
        "type": "string hash",
        "script": SCRIPT,
        "sha1": "{sha1}",
        "function": "read",
        "by-pattern get-pattern match-pattern pattern": "* *->text # nosort GET STORE",
        "seconds milliseconds ex px ttl timeout": "100000",
        "exat unix-time-seconds": "4000000000",
        "pxat unix-time-milliseconds": "4000000000000",
        "db destination-db index index1 index2": "0 1 1",
        "radius width height": "900",
    }.items()
    for name in names.split()
}
"""Suitable values by the name of an argument. Other numbers are small, and other strings are names."""
_COUNTS: Final = frozenset({"numkeys", "numfields", "numids"})
_PLAIN_NAMES: Final = ("a", "b", "c", "d", "1", "2")


@attrs.define
class Request:
    """A request, and the names that the data should have so that the request finds something."""

    argv: list[bytes] = attrs.field(factory=list)
    keys: list[str] = attrs.field(factory=list)
    groups: list[str] = attrs.field(factory=list)
    names: list[str] = attrs.field(factory=list)


class Grammar:
    """The source of requests for one command."""

    def __init__(self, row: Command, compat_mode: str, script_sha1: str) -> None:
        name = row.name.decode()
        docs = row.declaration.docs or docs_of(compat_mode).get(name, {})
        self.group: str = docs.get("group", "")
        self._name = name
        self._sha1 = script_sha1
        self._arguments: list[Argument] = (
            [_argument_of(word) for word in _SYNTAX[name].split()] if name in _SYNTAX else docs.get("arguments", [])
        )
        self._keywords = sorted(set(_tokens(self._arguments)))
        self._rng = Random(0)
        self._request = Request()

    def draw(self, rng: Random) -> Request:
        self._rng, self._request = rng, Request()
        parts = self._parts(self._arguments)
        if rng.random() < 0.7:
            self._repeat_options(parts)
        words = [word for part in parts for word in part]
        if words and rng.random() < 0.1:
            words[rng.randrange(len(words))] = self._name_for(self._request.keys)
        self._request.argv = [word.encode("latin-1") for word in (*self._name.split("|"), *words)]
        return self._request

    def _repeat_options(self, parts: list[list[str]]) -> None:
        """Insert two kinds of options repeatedly, wherever the syntax has an option. Those with keys are preferred.

        The other options are mostly dropped, because many exclude each other, and a refused request reaches no key.
        """
        rng, arguments = self._rng, self._arguments
        places = [at for at, argument in enumerate(arguments) if _is_option(argument)]
        if not places:
            return
        kinds = rng.choices(places, [8 if _has_key(arguments[at]) else 1 for at in places], k=2)
        for at in places:
            if "optional" in arguments[at].get("flags", ()) and rng.random() < 0.7:
                parts[at] = []
        for _ in range(rng.randint(1, 4)):
            parts[rng.choice(places)][:0] = self._words(arguments[rng.choice(kinds)])

    def _parts(self, arguments: list[Argument]) -> list[list[str]]:
        """Return the words of each argument. A count, or the keys of STREAMS, fix the length of the next list."""
        parts = []
        length = 0
        for argument in arguments:
            flags = argument.get("flags", ())
            if argument["name"] in _COUNTS:
                length = self._rng.randint(1, 3)
                parts.append([*_token(argument), str(length)])
            elif "optional" in flags and not length and self._rng.random() < 0.75:
                parts.append([])
            elif "multiple" in flags:
                count = length or self._rng.randint(1, 2)
                length = count if self._name.startswith("xread") else 0
                skipped = 0 if "multiple_token" in flags else len(_token(argument))
                parts.append(
                    self._words(argument) + [w for _ in range(count - 1) for w in self._words(argument)[skipped:]]
                )
            else:
                parts.append(self._words(argument))
        return parts

    def _words(self, argument: Argument) -> list[str]:
        token = [self._any_case(word) for word in _token(argument)]
        match argument["type"]:
            case "pure-token":
                return token or [""]
            case "oneof":
                return token + self._words(self._rng.choice(argument["arguments"]))
            case "block":
                return token + [word for part in self._parts(argument["arguments"]) for word in part]
        if token and argument["type"] == "key" and self._rng.random() < 0.35:
            self._request.keys += token  # As in STORE STORE, where a search for the keyword finds the key.
            return token * 2
        return [*token, self._value(argument["name"], argument["type"])]

    def _value(self, name: str, kind: str) -> str:
        if kind == "key":
            return self._name_for(self._request.keys)
        if kind == "literal":
            return name
        if name == "serialized-value":
            return dump(b"restored").decode("latin-1")
        if name in _VALUES:
            return self._rng.choice(_VALUES[name]).replace("{sha1}", self._sha1)
        if kind == "string":
            return self._name_for(self._request.groups if name.startswith("group") else self._request.names)
        return self._rng.choice("112")

    def _name_for(self, names: list[str]) -> str:
        is_keyword = self._keywords and self._rng.random() < 0.6
        names.append(self._any_case(self._rng.choice(self._keywords if is_keyword else _PLAIN_NAMES)))
        return names[-1]

    def _any_case(self, word: str) -> str:
        return word.lower() if self._rng.random() < 0.2 else word


def _argument_of(word: str) -> Argument:
    """Convert a word of ``_SYNTAX`` to the form of COMMAND DOCS."""
    if word.startswith("["):
        arguments = [_argument_of(each) for each in word[1:-1].split(",")]
        return {"name": word, "type": "block", "flags": ["optional"], "arguments": arguments}
    if word.isupper():
        return {"name": word, "type": "pure-token", "token": word}
    return {"name": word, "type": {"key": "key", "name": "string", "group": "string"}.get(word, "literal")}


def _token(argument: Argument) -> list[str]:
    return [argument["token"]] if argument.get("token", '""').strip('"') else []


def _tokens(arguments: list[Argument]) -> Iterator[str]:
    for argument in arguments:
        yield from _token(argument)
        yield from _tokens(argument.get("arguments", []))


def _is_option(argument: Argument) -> bool:
    return "optional" in argument.get("flags", ()) or ("token" in argument and argument["type"] == "block")


def _has_key(argument: Argument) -> bool:
    return argument["type"] == "key" or any(map(_has_key, argument.get("arguments", ())))
