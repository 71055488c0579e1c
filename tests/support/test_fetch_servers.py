"""Tests of fetch_servers.py, with a mirror on this machine whose server is a shell script."""

from __future__ import annotations

import hashlib
import io
import lzma
import platform
import tarfile
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from tests.support import fetch_servers
from tests.support.fetch_servers import main
from tests.support.real_servers import Debian, Product, reported_version

PRODUCT = Product("mock", "1.2.3", Debian("stable", "mock-tools"), {"mock-server": "mock-check"})
INDEX = "dists/stable/main/binary-amd64/Packages.xz"


def deb(files: dict[str, str]) -> bytes:
    """Return a Debian package with the files. A text that begins with an arrow is a link."""
    data = io.BytesIO()
    with tarfile.open(fileobj=data, mode="w:gz") as archive:
        for name, text in files.items():
            member = tarfile.TarInfo(name)
            if text.startswith("-> "):
                member.type, member.linkname = tarfile.SYMTYPE, text[3:]
            else:
                member.size = len(text)
            archive.addfile(member, io.BytesIO(text.encode()))
    members = {"control.tar": b"odd", "data.tar.gz": data.getvalue()}
    return b"!<arch>\n" + b"".join(
        f"{name:48}{len(content):<10}`\n".encode() + content + b"\n" * (len(content) % 2)
        for name, content in members.items()
    )


class Mirror(BaseHTTPRequestHandler):
    """The answer to one request. `files` has the answers for each path, and its last one repeats."""

    files: dict[str, list[bytes | int]]
    requests: list[str]

    def do_GET(self) -> None:
        self.requests.append(self.path)
        answers = self.files.get(self.path, [404])
        answer = answers.pop(0) if len(answers) > 1 else answers[0]
        self.send_response(answer if isinstance(answer, int) else 200)
        self.end_headers()
        self.wfile.write(b"" if isinstance(answer, int) else answer)

    def log_message(self, format: str, *arguments: object) -> None:
        pass


def publish(host: str = "mirror", *, listed: str = "1.2.3", printed: str = "1.2.3") -> None:
    """Put the server's package, its library and their index on a host."""
    packages = {
        "mock-tools": {"./usr/bin/mock-check": f"#!/bin/sh\necho Mock server v={printed}\n"},
        "libmock1": {
            "./usr/lib/x86_64-linux-gnu/libmock.so.1": "code",
            "./usr/lib/libmock.so.1": "-> x86_64-linux-gnu/libmock.so.1",
            "../../outside.so.1": "code",
        },
    }
    index = ""
    for name, files in packages.items():
        package = deb(files)
        Mirror.files[f"/{host}/{name}.deb"] = [package]
        index += f"Package: {name}\nVersion: 5:{listed}-1~deb12u7\nDepends: adduser, libmock1 (>= 1)\n"
        index += f"Filename: {name}.deb\nSHA256: {hashlib.sha256(package).hexdigest()}\n\n"
    Mirror.files[f"/{host}/{INDEX}"] = [lzma.compress(index.encode(), preset=0)]


@pytest.fixture(autouse=True)
def mirror(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    Mirror.files, Mirror.requests = {}, []
    with HTTPServer(("127.0.0.1", 0), Mirror) as server:
        address = f"http://127.0.0.1:{server.server_port}"
        monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
        monkeypatch.setenv("no_proxy", "*")
        monkeypatch.setattr(platform, "system", lambda: "Linux")
        monkeypatch.setattr(platform, "machine", lambda: "x86_64")
        monkeypatch.setattr(fetch_servers, "PRODUCTS", [PRODUCT])
        monkeypatch.setattr(fetch_servers, "DEBIAN_HOSTS", [f"{address}/mirror", f"{address}/archive"])
        monkeypatch.setattr(fetch_servers, "RETRY_PAUSES_S", [0, 0])
        monkeypatch.setattr(fetch_servers, "use_libraries", lambda program, libraries: None)  # A script has none.
        fetch_servers._index.cache_clear()
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield
        server.shutdown()


@pytest.mark.slow
@pytest.mark.parametrize("host", ["mirror", "archive"])
def test_a_server_is_unpacked_once_with_its_libraries(host: str, tmp_path: Path) -> None:
    publish(host)
    assert main([]) == 0
    assert reported_version(tmp_path / "hashslot/servers/mock-1.2.3/bin/mock-server") == "1.2.3"
    assert [(path.name, path.read_text()) for path in tmp_path.rglob("*.so.*")] == [("libmock.so.1", "code")]
    Mirror.requests.clear()
    assert main([]) == 0
    assert Mirror.requests == []


@pytest.mark.slow
def test_two_runs_at_once_download_once() -> None:
    publish()
    with ThreadPoolExecutor() as runs:
        assert list(runs.map(main, [[], []])) == [0, 0]
    assert Mirror.requests.count("/mirror/mock-tools.deb") == 1


@pytest.mark.slow
def test_a_failed_or_damaged_download_is_repeated() -> None:
    publish()
    Mirror.files["/mirror/mock-tools.deb"][:0] = [503, b"damaged"]
    assert main([]) == 0


@pytest.mark.slow
@pytest.mark.parametrize(
    ("versions", "files", "message"),
    [
        ({"listed": "1.2.30"}, {}, "Debian stable has mock-tools 5:1.2.30-1~deb12u7, not 1.2.3"),
        ({"printed": "1.2.30"}, {}, "mock-server does not report version 1.2.3, but: 1.2.30"),
        ({}, {"/mirror/libmock1.deb": [b"other"]}, "libmock1.deb: the SHA256 is "),
        ({}, {f"/mirror/{INDEX}": [404]}, "mock-tools of Debian stable is not at "),
        ({}, {f"/mirror/{INDEX}": [b"text"]}, "Packages.xz is damaged"),
    ],
)
def test_a_failure_names_its_reason_and_leaves_no_programs(
    versions: dict[str, str], files: dict[str, list[bytes | int]], message: str, capsys: pytest.CaptureFixture[str]
) -> None:
    publish(**versions)
    Mirror.files |= files
    assert main([]) == 1
    assert message in capsys.readouterr().err
    assert not PRODUCT.cached.exists()


@pytest.mark.slow
def test_the_run_after_an_interrupted_one_starts_again(monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupt(program: Path, libraries: Path) -> None:
        raise KeyboardInterrupt

    publish()
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(fetch_servers, "use_libraries", interrupt)
        main([])
    assert not PRODUCT.cached.exists()
    assert main([]) == 0
    assert sorted(path.name for path in PRODUCT.cached.parent.iterdir()) == ["bin", "lib"]


@pytest.mark.parametrize(("ci", "status"), [("", 0), ("true", 1)])
def test_a_machine_without_packages_is_named(
    ci: str, status: int, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(platform, "machine", lambda: "riscv64")
    monkeypatch.setenv("CI", ci)
    assert main([]) == status
    assert capsys.readouterr().err == "mock-1.2.3: no package for Linux on riscv64 is known.\n"
