"""The limits of data files and of the configuration."""

from __future__ import annotations

from io import BytesIO
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from cluster.base.errors import ConfigError, RdbError
from cluster.base.native.rdb_strings import encode_length
from cluster.gossip.nodes_conf import parser
from cluster.node.config import file as config_file
from cluster.store.persistence.aof_manifest import ManifestError, parse_manifest
from cluster.store.persistence.aof_reader import AofReader, BadFormat, EndOfFile
from cluster.store.persistence.chunks import CHUNK_BYTES_MAX, read_chunk
from cluster.store.persistence.dump_payload import restore
from cluster.store.persistence.rdb_format import RdbType
from cluster.store.persistence.rdb_reader import RdbParser, RdbSink
from cluster.store.persistence.rdb_values import DEFAULTS
from tests.limits.rows import capped, error_in, raises, row
from tests.node.config.config_support import loaded


def read_rdb(data: bytes) -> None:
    parser = RdbParser(RdbSink())
    parser.feed(data)
    parser.feed_end()
    parser.parse()


@raises("length or count that an RDB file or `RESTORE` payload declares", RdbError)
def _length_in_an_rdb_file() -> None:
    with pytest.raises(RdbError, match="Bad data format"):
        restore(bytes((RdbType.SET,)) + encode_length(1 << 40) + b"\x0a\0" + bytes(8), check_crc=False)
    read_rdb(b"REDIS0010\0\1k" + encode_length(1 << 40))


@raises("payload of `RESTORE … CHUNK`, a Hashslot extension that restores many small keys at once", RdbError)
def _chunk() -> None:
    read_chunk(bytes(CHUNK_BYTES_MAX + 1), DEFAULTS)


@raises("compressed string", RdbError)
def _compressed_string() -> None:
    read_rdb(b"REDIS0010\0\1k\xc3\5" + encode_length(1 << 30) + b"\0x\xe0\xff\0")


@raises("format version of an RDB file", RdbError)
def _version_of_an_rdb_file() -> None:
    read_rdb(b"REDIS0080")


@raises("databases in an RDB file", RdbError)
def _database_in_an_rdb_file() -> None:
    read_rdb(b"REDIS0010\xfe\x10")


def read_aof(data: bytes) -> None:
    reader = AofReader(BytesIO(data), len(data))
    while reader.batch():
        pass


@row("header or annotation in an append-only file")
def _header_in_an_aof() -> None:
    with pytest.raises(BadFormat, match="too long"):
        capped(lambda: read_aof(b"*" + b"1" * 100_000))


@row("argument in an append-only file")
def _word_in_an_aof() -> None:
    with pytest.raises(EndOfFile):
        capped(lambda: read_aof(b"*1\r\n$1000000000\r\nx"))


@row("line of an append-only file's manifest")
def _line_of_a_manifest() -> None:
    with pytest.raises(ManifestError, match=error_in("line of an append-only file's manifest")):
        capped(lambda: parse_manifest(b"file " + b"x" * 1024 + b" seq 1 type b\n"))


ME = "a" * 40


@raises("slot in `nodes.conf`", ConfigError)
def _slot_in_nodes_conf() -> None:
    parser.parse(f"{ME} :0@0 myself,master - 0 0 0 connected 16384\n", 0)


@row("configuration file, standard input")
def _configuration_file() -> None:
    with pytest.raises(OSError, match=error_in("configuration file, standard input")):
        capped(lambda: config_file.read("/dev/zero"), 3 * config_file.FILE_BYTES_MAX)


def including(path: Path, text: str) -> None:
    """Read a configuration that includes the file at ``path`` with this text."""
    path.write_text(text)
    loaded(f"include {path}")


@row("nesting of `include`")
def _nesting_of_include() -> None:
    with TemporaryDirectory() as directory, pytest.raises(ConfigError, match=error_in("nesting of `include`")):
        path = Path(directory, "a.conf")
        capped(lambda: including(path, f"include {path}\n"))


@row("`include` lines that are followed")
def _include_lines() -> None:
    """Each file includes the next one twice, so the last one would be read 2**30 times."""
    name = "`include` lines that are followed"
    with TemporaryDirectory() as directory, pytest.raises(ConfigError, match=error_in(name)):
        for number in range(30):
            Path(directory, f"{number}.conf").write_text(f"include {directory}/{number + 1}.conf\n" * 2)
        Path(directory, "30.conf").touch()
        capped(lambda: loaded(f"include {directory}/0.conf"), calls=10**6)


@raises("`databases`", ConfigError)
def _databases() -> None:
    loaded("databases 1000001")


@raises("`cluster-announce-ip`", ConfigError)
def _announced_address() -> None:
    loaded("cluster-announce-ip " + "a" * 46)


@raises("addresses of `bind`", ConfigError)
def _addresses_of_bind() -> None:
    loaded("bind" + " 127.0.0.1" * 17)
