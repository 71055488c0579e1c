"""Tests that the nodes of tests run the build that HASHSLOT_PACKAGE names, however they are started."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

import hashslot
from tests.support.processes import BUILD_VARIABLE
from tests.support.servers import REPOSITORY, OurNode


def named_build() -> str:
    package = Path(os.environ.get(BUILD_VARIABLE) or REPOSITORY, "cluster")
    if any(package.glob("node/execution/dispatch.*.so")):
        return "compiled"
    return "mixed" if any(package.glob("native/kernel.*.so")) else "plain"


@pytest.mark.parametrize("start", ["fork", pytest.param("exec", marks=pytest.mark.exec_nodes)])
@pytest.mark.slow
def test_a_node_of_the_harness(start: str, node: OurNode) -> None:
    assert node.is_forked == (start == "fork")
    assert node.info("server")["hashslot_build"] == named_build()


def test_a_set_of_the_package() -> None:
    with hashslot.Node() as servers:
        assert servers.nodes[0].info("server")["hashslot_build"] == named_build()
