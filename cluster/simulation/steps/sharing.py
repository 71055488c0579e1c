"""The steps that change users, function libraries and indexes. Each waits for its replies, but only for a while."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

from cluster.simulation.checkers.indexes import SCHEMAS
from cluster.simulation.checkers.libraries import FUNCTIONS_FILE
from cluster.simulation.checkers.sharing import PASSWORD, USERS_FILE
from cluster.simulation.clients.connection import Reply, Word
from cluster.simulation.clients.keys import tag_of
from cluster.simulation.machines.node import Node
from cluster.simulation.steps.flow import Steps, Wait
from cluster.simulation.steps.processes import for_each
from cluster.simulation.world import World

NAMES: Final = 4
"""The number of users, and that of libraries."""
_REPLY_MS: Final = 2100


def library(name: str, function: str, result: int = 0) -> str:
    """Return the code of a library with one function. If that gets a key, it appends its argument to the key."""
    body = f"if keys[1] then redis.call('APPEND', keys[1], args[1]) end return {result}"
    return f"#!lua name={name}\nredis.register_function('{function}', function(keys, args) {body} end)"


def _send(nodes: list[Node], *words: Word, on_reply: Callable[[Node, Reply], None] | None = None) -> Wait:
    """Send a command to each node that listens. Return the wait for their replies."""
    waiting = [node for node in nodes if node.is_ready]

    def answered(node: Node, replies: list[Reply]) -> None:
        waiting.remove(node)
        node.world.trace(node.name, f"answers {words[0]!s} {words[1]!s} with {replies[0]!r}")
        if on_reply is not None:
            on_reply(node, replies[0])

    for node in list(waiting):
        node.request([list(words)], partial(answered, node))
    return Wait(_REPLY_MS, lambda: not waiting)


def share(world: World, _nodes: list[Node]) -> None:
    """Let all nodes share users and functions. Their files name some users, which each start proposes again."""
    users = "\nuser ".join(f"user{number} on >{PASSWORD.decode()} +get" for number in range(NAMES))
    world.settings |= {"cluster_share_users": True, "cluster_share_functions": True, "user": users}


def change_user(world: World, nodes: list[Node], number: int) -> Iterator[Wait]:
    """Give a user a further key. After its deletion, that creates a user without the password."""
    yield _send(nodes, "ACL", "SETUSER", f"user{number}", f"~{world.now_ms}")


def delete_user(world: World, nodes: list[Node], number: int) -> Iterator[Wait]:
    """Delete a user. A node that is in no cluster yet promises nothing."""
    name = b"user%d" % number
    ready = [node for node in nodes if node.is_ready]
    members = [
        node for node in ready if node.server.bootstrap is None or node.server.bootstrap.reason_to_wait() is None
    ]

    def on_reply(node: Node, reply: Reply) -> None:
        if reply == 1 and node in members and node.settings.shares_users:
            world.checker.sharing.deleted.add(name)

    yield _send(nodes, "ACL", "DELUSER", name, on_reply=on_reply)


def load_library(world: World, nodes: list[Node], number: int) -> Iterator[Wait]:
    """Load or replace a library, with code that it has not had before."""
    code = library(f"library{number}", f"function{number}", world.now_ms).encode()
    world.checker.libraries.sent(b"library%d" % number, code)
    yield _send(nodes, "FUNCTION", "LOAD", "REPLACE", code)


def delete_library(world: World, nodes: list[Node], number: int) -> Iterator[Wait]:
    """Delete a library. The number 0 deletes all of them, with FUNCTION FLUSH."""
    for each in [number] if number else range(NAMES):
        world.checker.libraries.sent(b"library%d" % each, None)
    yield _send(nodes, "FUNCTION", *(("DELETE", f"library{number}") if number else ("FLUSH",)))


def change_shared(world: World, _nodes: list[Node], duration_ms: int) -> Iterator[Wait]:
    """Change users and libraries for a while, each time on one or two nodes, and without waiting for replies."""
    changes = (change_user, change_user, delete_user, load_library, load_library, delete_library)
    end_ms = world.now_ms + duration_ms
    while world.now_ms < end_ms:
        nodes = world.rng.sample(world.nodes, min(world.rng.choice((1, 2)), len(world.nodes)))
        next(world.rng.choice(changes)(world, nodes, world.rng.randrange(NAMES)))
        yield Wait(world.rng.randint(5, 300))


def lose_records(node: Node) -> None:
    """Delete the shared users and functions of a node that is down. It starts with its configured users."""
    if not node.is_running:
        node.disk.write(USERS_FILE, None)
        node.disk.write(FUNCTIONS_FILE, None)


def create_indexes(world: World, nodes: list[Node]) -> Iterator[Wait]:
    """Create the indexes of checkers/indexes.py that do not exist."""
    for name, schema in SCHEMAS.items():
        prefixes = [tag_of(slot) + name.encode() for slot in world.slots]
        covered: list[Word] = ["ON", schema.on, "PREFIX", len(prefixes), *prefixes]
        yield _send(nodes, "FT.CREATE", name, *covered, "SCHEMA", schema.path, "AS", "n", "NUMERIC")


STEPS: Final[Steps] = {
    "share": share,
    "delete-user": delete_user,
    "load-library": load_library,
    "delete-library": delete_library,
    "change-shared": change_shared,
    "lose-records": for_each(lose_records),
    "create-indexes": create_indexes,
}
