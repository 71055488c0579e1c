"""What a process imports, and when."""

import os
import socket
import subprocess
import sys

import pytest

from cluster.node.startup.launch import IMPORTED_AT_FIRST_USE
from tests.support.ports import lease_port
from tests.support.servers import package_path
from tests.test_architecture import PACKAGE, compiled_files

OPTIONAL = {
    "sentinel": "cluster.sentinel.state",
    "cluster": "cluster.node.cluster_mode",
    "plain": "cluster.node.plain",
}


@pytest.fixture
def port():
    lease = lease_port()
    yield lease.port
    lease.release()


def run_python(code, *words, cwd):
    environment = {**os.environ, "PYTHONPATH": package_path()}
    return subprocess.Popen(
        [sys.executable, "-c", code, *map(str, words)],
        cwd=cwd,
        env=environment,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )


@pytest.mark.slow
@pytest.mark.parametrize(("words", "expected"), [((), set()), (("--cluster-enabled", "yes"), {"cluster"})])
def test_a_node_imports_only_the_modes_that_are_configured(tmp_path, port, words, expected):
    code = """if True:
        import os, sys
        from cluster.node.startup import launch, start
        start._log_ready = lambda *_: (print(*sys.modules, flush=True), os._exit(0))
        launch.run_process(sys.argv)
    """
    with run_python(code, "--port", port, "--logfile", "log", *words, cwd=tmp_path) as node:
        imported = node.communicate()[0].split()
    assert "cluster.node.server" in imported
    assert {mode for mode, module in OPTIONAL.items() if module in imported} == expected
    assert set(IMPORTED_AT_FIRST_USE).isdisjoint(imported)


@pytest.mark.slow
@pytest.mark.parametrize("is_cluster", [False, True])
def test_no_late_import_needs_a_compiled_module(tmp_path, port, is_cluster):
    """Such a module could not be loaded after an upgrade has removed its file."""
    code = """if True:
        import importlib, os, pkgutil, sys
        from cluster.node.startup import launch, start
        def import_the_rest(settings, _log):
            before = set(sys.modules)
            names = [name for name in launch.IMPORTED_AT_FIRST_USE if settings.cluster_enabled or "migr" not in name]
            for package in ("cluster.extensions.search", "cluster.extensions.documents", "cluster.node.sharing"):
                path = importlib.import_module(package).__path__
                names += [module.name for module in pkgutil.walk_packages(path, f"{package}.")]
            for name in names:
                importlib.import_module(name)
            print(*set(sys.modules) - before, flush=True)
            os._exit(0)
        start._log_ready = import_the_rest
        launch.run_process(sys.argv)
    """
    words = ("--port", port, "--logfile", "log", "--cluster-enabled", "yes" if is_cluster else "no")
    with run_python(code, *words, cwd=tmp_path) as node:
        late = {f"{name.replace('.', '/')}.py" for name in node.communicate()[0].split()}
    assert "cluster/extensions/search/catalog.py" in late
    assert late & {path.relative_to(PACKAGE.parent).as_posix() for path in compiled_files()} == set()


@pytest.mark.slow
def test_a_client_that_connects_during_the_imports_is_answered(tmp_path, port):
    code = """if True:
        import sys
        def hold(event, arguments):
            if event == "import" and arguments[0] == "trio._core":
                print("importing trio", flush=True)
                sys.stdin.readline()
        sys.addaudithook(hold)
        from cluster.node.__main__ import main
        main()
    """
    with run_python(code, "--port", port, "--logfile", "log", cwd=tmp_path) as node:
        try:
            assert node.stdout.readline() == "importing trio\n"
            with socket.create_connection(("127.0.0.1", port), timeout=120) as client:
                client.sendall(b"PING\r\n")
                node.stdin.close()
                assert client.recv(100) == b"+PONG\r\n"
        finally:
            node.kill()
