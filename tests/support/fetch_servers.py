"""Unpack the real servers of real_servers.py into the cache directory. This needs no root, and installs nothing.

    python -m tests.support.fetch_servers [redis-7.0 …]

Each product gets a directory with `bin` and `lib`, because the machine may lack the libraries. A program uses the
machine's C library if that is new enough, so that it has the same locales as our nodes. Otherwise it gets that of its
release.

`bin` gets its name last, after the server has printed the right version. So an interrupted run leaves nothing that
tests would use, and the next run starts that product again.
"""

from __future__ import annotations

import argparse
import fcntl
import hashlib
import http.client
import io
import lzma
import platform
import re
import shutil
import subprocess
import sys
import sysconfig
import tarfile
import time
import urllib.error
import urllib.request
import zipfile
from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from pathlib import Path, PurePosixPath

from tests.support.real_servers import PRODUCTS, CondaForge, Debian, Product, directory_of, in_ci, reported_version

DEBIAN_HOSTS: Sequence[str] = ("https://deb.debian.org/debian", "https://archive.debian.org/debian")
"""A release moves from the first host to the second when its support ends."""
CONDA_FORGE = "https://conda.anaconda.org/conda-forge/linux-64"
DEBIAN_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
RETRY_PAUSES_S: Sequence[float] = (1, 3, 10)
TIMEOUT_S = 60

_PROGRAM_DIRECTORY = re.compile(r"(usr/)?s?bin")
_LIBRARY_DIRECTORY = re.compile(r"(usr/)?lib(/\w+-linux-gnu)?")
_LIBRARY_PACKAGE = re.compile(r"(?:^|, )(z?lib(?!js-)[^ ,:]+)")


class FetchError(Exception):
    """The reason why a product cannot be unpacked."""


class NotFound(FetchError):
    """The error for a file or package that a host does not have."""


def main(arguments: Sequence[str] | None = None) -> int:
    products = {product.series: product for product in PRODUCTS}
    parser = argparse.ArgumentParser(prog="python -m tests.support.fetch_servers", description=__doc__.splitlines()[0])
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"some of: {', '.join(products)} (default: all)")
    names = parser.parse_args(arguments).names or list(products)
    if unknown := set(names).difference(products):
        parser.error(f"no such server: {', '.join(sorted(unknown))}")
    has_failed = False
    for product in map(products.__getitem__, names):
        if directory_of(product) != product.cached:
            continue
        if not _has_source(product):
            print(f"{product}: no package for {platform.system()} on {platform.machine()} is known.", file=sys.stderr)
            has_failed |= in_ci()  # Elsewhere the tests use programs from PATH, or are skipped with the reason.
            continue
        try:
            fetch(product)
        except (FetchError, OSError) as error:
            print(f"{product} could not be unpacked: {error}", file=sys.stderr)
            has_failed = True
    return int(has_failed)


def _has_source(product: Product) -> bool:
    machines = DEBIAN_ARCHITECTURES if isinstance(product.source, Debian) else ["x86_64"]
    return platform.system() == "Linux" and platform.machine() in machines


def fetch(product: Product) -> None:
    """Unpack a product into the cache, unless it is there and runs. A second process waits for the first."""
    if _is_ready(product):
        return
    root = product.cached.parent
    root.parent.mkdir(parents=True, exist_ok=True)
    with open(f"{root}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if _is_ready(product):
            return
        print(f"Unpacking {product} into {root}", file=sys.stderr)
        if root.exists():
            shutil.rmtree(root)
        _unpack(product, root / "unfinished", root / "lib")
        version = reported_version(root / "unfinished" / product.server)
        if version != product.version:
            raise FetchError(f"{product.server} does not report version {product.version}, but: {version}")
        (root / "unfinished").rename(product.cached)


def _is_ready(product: Product) -> bool:
    return reported_version(product.cached / product.server) == product.version


def _unpack(product: Product, programs: Path, libraries: Path) -> None:
    """Download the packages of a product, and keep its programs and all libraries."""
    programs.mkdir(parents=True)
    libraries.mkdir()
    source = product.source
    files = set(product.programs.values())
    for archive in _debian_archives(source, product.version) if isinstance(source, Debian) else _conda_archives(source):
        with tarfile.open(fileobj=io.BytesIO(archive)) as members:
            for member in members:
                path = PurePosixPath(member.name)
                if _PROGRAM_DIRECTORY.fullmatch(str(path.parent)) and path.name in files:
                    _extract(members, member, programs / path.name)
                elif _LIBRARY_DIRECTORY.fullmatch(str(path.parent)) and ".so." in path.name:
                    _extract(members, member, libraries / path.name)
    for name, file in product.programs.items():
        if not (programs / file).exists():
            raise FetchError(f"the package has no {file}")
        if name != file:
            (programs / name).symlink_to(file)
    if isinstance(source, Debian) and any(
        libraries.iterdir()
    ):  # Programs of conda-forge look into ../lib by themselves.
        for file in files:
            use_libraries(programs / file, libraries)


def _extract(members: tarfile.TarFile, member: tarfile.TarInfo, target: Path) -> None:
    """Write a file, or a link to a file in the same directory. No path in the archive decides where anything goes."""
    linked = PurePosixPath(member.linkname).name
    if member.issym() and linked == target.name:
        return  # On ARM, lib has a link to the loader in its subfolder.
    target.unlink(missing_ok=True)
    if member.issym():
        target.symlink_to(linked)
    elif content := members.extractfile(member):
        target.write_bytes(content.read())
        target.chmod(0o755)


def use_libraries(program: Path, libraries: Path) -> None:
    """Make a program load its libraries from a directory, and the loader too if the directory has one."""
    patchelf = shutil.which("patchelf", path=sysconfig.get_path("scripts")) or shutil.which("patchelf")
    if patchelf is None:
        raise FetchError("patchelf is missing: run `make setup`")
    # RPATH, unlike RUNPATH, also holds for the libraries that libraries need.
    command = [patchelf, "--force-rpath", "--set-rpath", f"$ORIGIN/../{libraries.name}"]
    for loader in libraries.glob("ld-linux*"):
        command += ["--set-interpreter", str(loader)]
    done = subprocess.run([*command, program], capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise FetchError(f"patchelf failed for {program.name}: {done.stderr.strip()}")


# --- Debian -----------------------------------------------------------------------------------------------------------


def _debian_archives(source: Debian, version: str) -> Iterator[bytes]:
    """Yield the tar archives of a package and of the libraries that it depends on."""
    host, index = _find_release(source)
    found = _fields(index, source.package)["Version"]
    if _upstream(found) != version:
        raise FetchError(f"Debian {source.release} has {source.package} {found}, not {version}")
    names = [source.package]
    for name in names:  # The list grows.
        fields = _fields(index, name)
        if name == "libc6" and _machine_has_glibc(_upstream(fields["Version"])):
            continue
        needed = _LIBRARY_PACKAGE.findall(fields.get("Depends", ""))
        names += [library for library in dict.fromkeys(needed) if library not in names]
        yield _data_of_deb(download(f"{host}/{fields['Filename']}", fields["SHA256"]))


def _find_release(source: Debian) -> tuple[str, Mapping[str, str]]:
    """Return the first host that has the package in its release, and the index of that release."""
    path = f"dists/{source.release}/main/binary-{DEBIAN_ARCHITECTURES[platform.machine()]}/Packages.xz"
    for host in DEBIAN_HOSTS:
        try:
            index = _index(f"{host}/{path}")
        except NotFound:
            continue
        if source.package in index:
            return host, index
    raise NotFound(f"{source.package} of Debian {source.release} is not at {' or '.join(DEBIAN_HOSTS)}")


@cache
def _index(url: str) -> Mapping[str, str]:
    """Return the paragraphs of a Packages index by package name."""
    try:
        paragraphs = lzma.decompress(download(url)).decode().split("\n\n")
    except lzma.LZMAError as error:
        raise FetchError(f"{url} is damaged: {error}") from None
    return {paragraph.partition("\n")[0].removeprefix("Package: "): paragraph for paragraph in paragraphs}


def _fields(index: Mapping[str, str], package: str) -> dict[str, str]:
    if package not in index:
        raise NotFound(f"Debian's index has no package {package}")
    return dict(re.findall(r"^(\S+): (.*)", index[package], re.MULTILINE))


def _upstream(version: str) -> str:
    """Return a Debian version without epoch and revision: 7.0.15 for 5:7.0.15-1~deb12u7."""
    return version.rpartition(":")[2].rpartition("-")[0].removesuffix("+ds")


def _machine_has_glibc(wanted: str) -> bool:
    name, version = platform.libc_ver()
    return name == "glibc" and [*map(int, version.split("."))] >= [*map(int, wanted.split("."))]


def _data_of_deb(package: bytes) -> bytes:
    """Return the member data.tar.* of a .deb file, which is an ar archive."""
    position = len(b"!<arch>\n")
    while header := package[position : position + 60]:
        start, size = position + len(header), int(header[48:58])
        if header.startswith(b"data.tar"):
            return package[start : start + size]
        position = start + size + size % 2
    raise FetchError("a package has no data.tar")


# --- conda-forge ------------------------------------------------------------------------------------------------------


def _conda_archives(source: CondaForge) -> Iterator[bytes]:
    """Yield the tar archives of the files. A .conda file is a zip archive with pkg-*.tar.zst in it."""
    try:
        import zstandard  # type: ignore[import-not-found, unused-ignore]
    except ImportError:
        raise FetchError("the Python package zstandard is missing: run `make setup`") from None
    for name, sha256 in source.files.items():
        if name.endswith(".tar.bz2"):  # The older format of packages.
            yield download(f"{CONDA_FORGE}/{name}", sha256)
            continue
        with zipfile.ZipFile(io.BytesIO(download(f"{CONDA_FORGE}/{name}", sha256))) as package:
            compressed = package.read(f"pkg-{name.removesuffix('.conda')}.tar.zst")
        yield zstandard.ZstdDecompressor().stream_reader(compressed, read_across_frames=True).readall()


# --- downloads --------------------------------------------------------------------------------------------------------


def download(url: str, sha256: str | None = None) -> bytes:
    """Return the content at an address. Try again after any failure but status 404, also after a wrong checksum."""
    for pause_s in (0, *RETRY_PAUSES_S):
        time.sleep(pause_s)
        try:
            with urllib.request.urlopen(url, timeout=TIMEOUT_S) as response:
                content: bytes = response.read()
        except (OSError, http.client.HTTPException) as error:
            if isinstance(error, urllib.error.HTTPError) and error.code == 404:
                raise NotFound(f"{url}: {error}") from None
            problem = str(error)
            continue
        found = hashlib.sha256(content).hexdigest()
        if sha256 in (None, found):
            return content
        problem = f"the SHA256 is {found}, not {sha256}"
    raise FetchError(f"{url}: {problem}")


if __name__ == "__main__":
    sys.exit(main())
