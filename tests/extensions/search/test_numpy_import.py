"""A node on which the import of numpy crashes, as with musl 1.2.3, refuses vector fields and serves everything else."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from cluster.extensions.search.index import LARGE_DOCUMENTS
from tests.support.servers import OurNode, eventually

pytestmark = [pytest.mark.slow, pytest.mark.linux]

WITHOUT_GLIBC = "import os; os.confstr = lambda name: None"
CRASH = "import os; os.kill(os.getpid(), 11)"
VECTOR = ("v", "VECTOR", "FLAT", 6, "TYPE", "FLOAT32", "DIM", 2, "DISTANCE_METRIC", "L2")


class MuslNode(OurNode):
    """A node that finds no glibc, and a numpy with the given source, if there is one."""

    def __init__(self, modules: Path, numpy: str = "") -> None:
        super().__init__()
        self._modules = modules
        modules.mkdir()
        (modules / "sitecustomize.py").write_text(WITHOUT_GLIBC)
        if numpy:
            (modules / "numpy.py").write_text(numpy)

    def environment(self) -> dict[str, str]:
        variables = super().environment()
        return variables | {"PYTHONPATH": os.pathsep.join([str(self._modules), variables["PYTHONPATH"]])}


def test_only_vector_fields_depend_on_numpy(tmp_path: Path) -> None:
    with MuslNode(tmp_path / "working") as master, MuslNode(tmp_path / "crashing", CRASH) as node, node.raw() as client:
        assert "need numpy" in str(client.ask("FT.CREATE", "vectors", "SCHEMA", *VECTOR))
        client.call("FT.CREATE", "texts", "SCHEMA", "t", "TEXT")
        assert "need numpy" in str(client.ask("FT.ALTER", "texts", "SCHEMA", "ADD", *VECTOR))
        fill = "for i = 1, ARGV[1] do redis.call('HSET', i, 't', 'word ' .. (i == 7 and 'word' or 'other')) end"
        client.call("EVAL", fill, 0, LARGE_DOCUMENTS + 1)
        assert client.call("FT.SEARCH", "texts", "word", "NOCONTENT", "LIMIT", 0, 1) == [LARGE_DOCUMENTS + 1, b"7"]

        master.call("HSET", "first", "v", bytes(8))
        client.call("REPLICAOF", "127.0.0.1", master.port)
        eventually(lambda: client.call("EXISTS", "first"))
        master.call("FT.CREATE", "in-stream", "SCHEMA", *VECTOR)
        master.call("HSET", "second", "v", bytes(8))
        eventually(lambda: "cannot load the code of FT.CREATE: vector fields need numpy" in node.log_text())

        assert client.call("FT._LIST") == []
        assert client.call("EXISTS", "second") == 0  # The replica has stopped before the write that it cannot apply.


@pytest.mark.parametrize("load", ["disabled", "swapdb"])
def test_a_replica_refuses_a_snapshot_until_it_can_create_its_indexes(tmp_path: Path, load: str) -> None:
    killed = "import signal; signal.raise_signal(signal.SIGKILL)"
    with OurNode() as master, MuslNode(tmp_path / "modules", killed) as replica:
        master.call("CONFIG", "SET", "repl-diskless-sync-delay", 1)
        master.call("FT.CREATE", "vectors", "SCHEMA", *VECTOR)
        replica.call("CONFIG", "SET", "repl-diskless-load", load)
        replica.call("REPLICAOF", "127.0.0.1", master.port)
        eventually(lambda: "cannot load the code of its master's search indexes" in replica.log_text())

        assert b"master_link_status:down" in replica.call("INFO", "replication")
        (tmp_path / "modules" / "numpy.py").unlink()
        eventually(lambda: b"master_link_status:up" in replica.call("INFO", "replication"))
        assert len(replica.call("FT._LIST")) == 1


def test_a_child_that_hangs_or_is_killed_does_not_rule_numpy_out(tmp_path: Path) -> None:
    """The source stands for a hang until the alarm, the OOM killer, and a CPU that is too old."""
    sources = {
        "import signal; signal.raise_signal(signal.SIGALRM if signal.alarm(0) else signal.SIGUSR1)": "signal 14",
        "import signal; signal.raise_signal(signal.SIGKILL)": "signal 9",
        "raise RuntimeError('NumPy was built with baseline optimizations')": "cannot be imported",
    }
    with MuslNode(tmp_path / "modules", CRASH) as node, node.raw() as client:
        for source, reason in sources.items():
            (tmp_path / "modules" / "numpy.py").write_text(source)
            assert reason in str(client.ask("FT.CREATE", "vectors", "SCHEMA", *VECTOR))


@pytest.mark.ci
def test_a_start_that_skips_a_vector_index_keeps_the_snapshot(tmp_path: Path) -> None:
    with MuslNode(tmp_path / "modules") as node:
        node.call("FT.CREATE", "vectors", "SCHEMA", *VECTOR)
        node.call("SAVE")
        node.restart()
        assert not list(node.directory.glob("lost-writes-*"))

        (tmp_path / "modules" / "numpy.py").write_text(CRASH)
        node.restart()
        node.call("SAVE")

        assert node.call("FT._LIST") == []
        (kept,) = node.directory.glob("lost-writes-*.rdb")
        assert b"vectors" in kept.read_bytes()
