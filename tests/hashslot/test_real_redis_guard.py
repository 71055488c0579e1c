"""Fixtures of a simulated test, and a real server at an address that the simulation stands in for."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.hashslot.test_pytest_plugin import run_pytest
from tests.support.servers import OurNode

TESTS = """
import asyncio
import unittest

import pytest
import redis
import redis.asyncio

import hashslot

URL = "redis://localhost:{port}"
pooled = redis.from_url(URL)
simulate = hashslot.simulate(servers="node", seeds=1, faults=[], urls=[URL])

@pytest.fixture
def flush_first():
    pooled.flushdb()

@pytest.fixture
def flush_last():
    yield
    redis.from_url(URL).flushdb()

@pytest.fixture(scope="module")
def flush_async():
    asyncio.run(redis.asyncio.from_url(URL).flushdb())

@pytest.fixture
def ping():
    assert pooled.ping()

@pytest.fixture
def flush_inside(world):
    redis.from_url(URL).flushdb()

@pytest.fixture
def ordinary():
    pooled.incr("ordinary")

def test_ordinary_before(ordinary): pass

@simulate
def test_first(world, flush_first): pass

@simulate
def test_last(world, flush_last): pass

@simulate
def test_harmless(world, ping, flush_inside): pass

@simulate
def test_async(world, flush_async): pass

class TestSetUp(unittest.TestCase):
    def setUp(self): pooled.flushdb()

    @simulate
    def test_it(self, world): pass

class TestTearDown(unittest.TestCase):
    def tearDown(self): pooled.flushdb()

    @simulate
    def test_it(self, world): pass

class TestClass(unittest.TestCase):
    @classmethod
    def setUpClass(cls): pooled.flushdb()

    @simulate
    def test_it(self, world): pass

class TestHarmless(unittest.TestCase):
    def setUp(self): assert pooled.ping()

    @simulate
    def test_it(self, world): redis.from_url(URL).flushdb()

def test_ordinary_after(ordinary): pass
"""


@pytest.mark.ci
def test_fixture_of_a_simulated_test_does_not_flush_a_real_server(tmp_path: Path) -> None:
    with OurNode() as real:
        (tmp_path / "test_it.py").write_text(TESTS.format(port=real.port))

        output = run_pytest(tmp_path, "--tb=native")  # The other styles parse each file of a traceback.

        assert real.call("GET", "ordinary") == b"2", output
    assert "2 failed, 5 passed" in output and "4 errors" in output
    assert all(f"fixture flush_{name} uses the real server" in output for name in ("first", "last", "async"))
    assert all(f"fixture {name} uses the real server" in output for name in ("setUp", "tearDown"))
