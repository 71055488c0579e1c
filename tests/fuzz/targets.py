"""The table of all parsers that `make fuzz` tries."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from tests.fuzz.data_file_targets import (
    aof_target,
    chunk_target,
    encodings_target,
    lzf_target,
    manifest_target,
    rdb_target,
)
from tests.fuzz.document_targets import cbor_target, json_path_target, json_target
from tests.fuzz.protocol_targets import bus_target, handshake_target, replies_target, resp_target
from tests.fuzz.result_targets import expression_target, request_target
from tests.fuzz.search_targets import queries_target
from tests.fuzz.target import Target
from tests.fuzz.text_file_targets import acl_target, config_target, nodes_target, sentinel_target
from tests.fuzz.value_targets import hyperloglog_target, numbers_target

TARGETS: Final[dict[str, Callable[[], Target]]] = {
    "resp": resp_target,
    "replies": replies_target,
    "bus": bus_target,
    "handshake": handshake_target,
    "rdb": rdb_target,
    "encodings": encodings_target,
    "chunk": chunk_target,
    "lzf": lzf_target,
    "aof": aof_target,
    "manifest": manifest_target,
    "nodes": nodes_target,
    "config": config_target,
    "sentinel": sentinel_target,
    "acl": acl_target,
    "json": json_target,
    "cbor": cbor_target,
    "jsonpath": json_path_target,
    "queries": queries_target,
    "expression": expression_target,
    "aggregate": request_target,
    "numbers": numbers_target,
    "hyperloglog": hyperloglog_target,
}
"""The functions that create the targets, by name."""
