"""Finds Redis's tests, and prepares a copy of them that starts our programs."""

from __future__ import annotations

import io
import re
import shutil
import sysconfig
import tarfile
import tempfile
from pathlib import Path
from typing import Final

from tests.support.fetch_servers import DEBIAN_HOSTS, NotFound, download
from tests.support.real_servers import REDIS_7_0

_PACKAGE: Final = "pool/main/r/redis/redis_7.0.15.orig.tar.gz"
_SHA256: Final = "4b1dc4ee6d622a09fff9c6777191209750fb5e5a725ef78ea012d6eef4c22982"
_REAL_TOOLS: Final = ("redis-cli", "redis-benchmark", "redis-check-aof", "redis-check-rdb")
_OUR_PROGRAMS: Final = {"redis-server": "redis-cluster-node", "redis-sentinel": "redis-cluster-sentinel"}
SUITES: Final = {
    "type": ("unit/type/*.tcl",),
    "unit": ("unit/*.tcl", "unit/cluster/*.tcl"),
    "integration": ("integration/*.tcl",),
    "cluster": ("cluster/tests/*.tcl",),
    "sentinel": ("sentinel/tests/*.tcl",),
}
PORT_COUNT: Final = 800


def debian_source() -> Path:
    """Return the directory with the tests of Debian's source package. The first call downloads it."""
    target = REDIS_7_0.cached.parent.with_name(f"{REDIS_7_0}-source")
    if not target.exists():
        target.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=target.parent) as scratch:
            with tarfile.open(fileobj=io.BytesIO(_download())) as archive:
                archive.extractall(scratch)  # The checksum has proven what the archive holds.
            Path(scratch, str(REDIS_7_0)).rename(target)
    return target


def _download() -> bytes:
    current, archive = DEBIAN_HOSTS
    try:
        return download(f"{current}/{_PACKAGE}", _SHA256)
    except NotFound:
        return download(f"{archive}/{_PACKAGE}", _SHA256)


def files_of(source: Path, suite: str) -> list[str]:
    """Return the files of a suite, with names such as ``unit/type/set`` and ``cluster/02-failover``."""
    tests = source / "tests"
    paths = [path.relative_to(tests) for pattern in SUITES[suite] for path in sorted(tests.glob(pattern))]
    return [str(path.with_suffix("")).replace("/tests/", "/") for path in paths]


def prepare(source: Path, target: Path, first_port: int) -> None:
    """Copy the tests to ``target``. They will use ``2 * PORT_COUNT`` ports from ``first_port`` on."""
    shutil.copytree(source / "tests", target / "tests")
    for directory in ("src", "tests/tmp", "tests/cluster/tmp", "tests/sentinel/tmp"):
        (target / directory).mkdir(exist_ok=True)
    for name in _REAL_TOOLS:
        (target / "src" / name).symlink_to(shutil.which(name) or name)
    for name, program in _OUR_PROGRAMS.items():
        (target / "src" / name).symlink_to(Path(sysconfig.get_path("scripts"), program))
    ports = {"redis_base_port": first_port, "sentinel_base_port": first_port + PORT_COUNT}
    for variable, value in (ports | {"redis_port_count": PORT_COUNT}).items():
        _replace(target / "tests/instances.tcl", rf"(?<=::{variable} )\d+$", str(value))
    # A failed test would otherwise hide the rest of its file.
    _replace(target / "tests/instances.tcl", r'puts .*"\(Jumping to next unit.*\s+return -code continue', "")
    _replace(target / "tests/instances.tcl", r"# Re-raise, .*\s+error \$error \$::errorInfo", 'puts "FAILED: $error"')
    # The Sentinels would otherwise connect to an address on the user's network.
    _replace(target / "tests/sentinel/tests/includes/sentinel.conf", r"10\.0\.0\.1 \d+", "127.0.0.1 1")


def _replace(path: Path, pattern: str, replacement: str) -> None:
    text, count = re.subn(pattern, replacement, path.read_text(), flags=re.MULTILINE)
    if count != 1:
        raise SystemExit(f"{path.name} is not the file from {REDIS_7_0}: it has {count} matches of {pattern}")
    path.write_text(text)
