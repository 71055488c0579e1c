"""The steps that protect the bus with an administrator's password, and rotate that password."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from cluster.simulation.machines.node import ADMINISTRATOR, Node
from cluster.simulation.steps.flow import Steps, Wait
from cluster.simulation.world import World

_LINE: Final = f"user {ADMINISTRATOR}"
_REPEAT_MS: Final = 300
_REPEATS: Final = 50


def edit_password(world: World, _nodes: list[Node]) -> None:
    """Put an administrator with a new password into the files of all nodes."""
    world.settings[_LINE] = _rules(_new_password(world))


def rotate_password(world: World, nodes: list[Node]) -> Iterator[Wait]:
    """Replace the password node by node, at once or after adding the new one to all.

    The files change first or last, so a node that restarts meanwhile has either password. Afterwards, the nodes that
    have missed the commands get them again.
    """
    rng, password = world.rng, _new_password(world)
    replacement = ("resetpass", f">{password}")
    if rng.randrange(2):
        world.settings[_LINE] = _rules(password)
    for rules in rng.choice(([replacement], [replacement[1:], replacement])):
        for node in rng.sample(nodes, len(nodes)):
            _change(node, *rules)
            yield Wait(rng.choice((1, 30, 300)))
    world.settings[_LINE] = _rules(password)

    def repeat(times: int) -> None:
        if times and world.settings[_LINE] == _rules(password):
            for node in nodes:
                if node.is_ready and not node.server.acl.authenticate(ADMINISTRATOR.encode(), password.encode()):
                    _change(node, *replacement)
            world.scheduler.after(_REPEAT_MS, lambda: repeat(times - 1))

    repeat(_REPEATS)


def _new_password(world: World) -> str:
    return f"password{world.rng.getrandbits(32)}"


def _rules(password: str) -> str:
    return f"on >{password} +@all"


def _change(node: Node, *rules: str) -> None:
    if node.is_ready and node.is_awake:
        node.request([["ACL", "SETUSER", ADMINISTRATOR, *rules]], lambda _replies: None)


STEPS: Final[Steps] = {"edit-password": edit_password, "rotate-password": rotate_password}
