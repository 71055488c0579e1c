"""The reply of FT.INFO. Its first entries have Redis's order, because libraries read them by position.

A ``Follower`` holds one index and keeps it up to date with the keyspace.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from cluster.base.resp.encode import Encoder, array, bulk, integer
from cluster.extensions.search.cursors import CURSORS_OF_INDEX_MAX, Cursors
from cluster.extensions.search.follower import Follower
from cluster.extensions.search.schema import DEFAULT_STOPWORDS, HINTS, Definition, Field, FieldType, Vector

_MEGABYTE: Final = 1024 * 1024
_DEFAULT_TUNING: Final[dict[str, dict[bytes, bytes]]] = {
    "FLAT": {},
    "HNSW": {b"M": b"16", b"EF_CONSTRUCTION": b"200"},
    "SVS-VAMANA": {b"GRAPH_MAX_DEGREE": b"32", b"CONSTRUCTION_WINDOW_SIZE": b"200"},
}
_ORDER: Final = b"""num_docs max_doc_id num_terms num_records inverted_sz_mb vector_index_sz_mb
    total_inverted_index_blocks offset_vectors_sz_mb doc_table_size_mb sortable_values_size_mb key_table_size_mb
    records_per_doc_avg bytes_per_record_avg offsets_per_term_avg offset_bits_per_record_avg hash_indexing_failures
    indexing percent_indexed""".split()
"""The figures that node-redis 4 reads by position. Those about structures that only Redis has are 0."""
_LATER: Final = b"geoshapes_sz_mb tag_overhead_sz_mb text_overhead_sz_mb total_indexing_time cleaning".split()
_GC_STATS: Final = b"""bytes_collected total_ms_run total_cycles average_cycle_time_ms last_run_time_ms
    gc_numeric_trees_missed gc_blocks_denied""".split()


def counters_of(follower: Follower) -> dict[bytes, float]:
    """Return the figures of an index on this node."""
    index = follower.index
    parts = list(zip(index.definition.fields, index.structures, strict=True))
    return {
        b"num_docs": len(index),
        b"max_doc_id": index.last_id,
        b"num_terms": len(index.vocabulary.field_counts),
        b"num_records": index.record_count,
        b"inverted_sz_mb": sum(each.memory_bytes for field, each in parts if field.vector is None) / _MEGABYTE,
        b"vector_index_sz_mb": sum(each.memory_bytes for field, each in parts if field.vector) / _MEGABYTE,
        b"total_index_memory_sz_mb": follower.memory_bytes / _MEGABYTE,
        b"hash_indexing_failures": follower.failures,
        b"indexing": int(follower.is_building),
        b"percent_indexed": follower.progress,
        b"number_of_uses": follower.uses,
    }


def usage_of(follower: Follower, cursors: Cursors) -> dict[bytes, dict[bytes, int]]:
    """Return the cursors and dialects of this node's clients. An open cursor is always idle."""
    total = len(cursors.by_id)
    own = sum(cursor.index_name == follower.definition.name for cursor in cursors.by_id.values())
    return {
        b"cursor_stats": {
            b"global_idle": total,
            b"global_total": total,
            b"index_capacity": CURSORS_OF_INDEX_MAX,
            b"index_total": own,
        },
        b"dialect_stats": {b"dialect_%d" % number: int(number in follower.dialects) for number in range(1, 5)},
    }


def describe(
    encoder: Encoder,
    definition: Definition,
    counters: Mapping[bytes, float],
    failure: tuple[bytes, bytes] | None,
    usage: Mapping[bytes, object],
) -> bytes:
    """Return the reply. ``failure`` has the reason and the key of the last document that could not be indexed."""
    reply: dict[bytes, Any] = {
        b"index_name": definition.name,
        b"index_options": [hint for hint in HINTS if hint in definition.hints],
        b"index_definition": _rules(definition),
        b"attributes": [_attribute(field, definition.is_json, encoder.version == 3) for field in definition.fields],
        **dict.fromkeys(_ORDER, 0),
        b"gc_stats": dict.fromkeys(_GC_STATS, 0),
        b"cursor_stats": {},
    }
    if definition.stopwords is not DEFAULT_STOPWORDS:
        reply[b"stopwords_list"] = sorted(definition.stopwords)
    reply |= {**dict.fromkeys(_LATER, 0), **usage, **counters}
    if documents := counters[b"num_docs"]:
        reply[b"records_per_doc_avg"] = counters[b"num_records"] / documents
    if records := counters[b"num_records"]:
        reply[b"bytes_per_record_avg"] = counters[b"inverted_sz_mb"] * _MEGABYTE / records
    reason, key = failure or (b"N/A", b"N/A")
    reply[b"Index Errors"] = {
        b"indexing failures": counters[b"hash_indexing_failures"],
        b"last indexing error": reason,
        b"last indexing error key": key,
    }
    reply[b"field statistics"] = [{b"identifier": field.path, b"attribute": field.name} for field in definition.fields]
    return _encode(encoder, reply)


def _rules(definition: Definition) -> dict[bytes, Any]:
    rules = {
        b"key_type": b"JSON" if definition.is_json else b"HASH",
        b"prefixes": list(definition.prefixes),
        b"filter": definition.filter,
        b"default_language": None if definition.language == "english" else definition.language.encode(),
        b"language_field": definition.language_field,
        b"default_score": definition.score,
        b"score_field": definition.score_field,
    }
    return {name: value for name, value in rules.items() if value is not None}


def _attribute(field: Field, is_json: bool, is_resp3: bool) -> object:
    pairs: dict[bytes, Any] = {b"identifier": field.path, b"attribute": field.name, b"type": field.kind.value}
    if field.kind is FieldType.TEXT:
        pairs[b"WEIGHT"] = field.weight
    elif field.kind is FieldType.TAG:
        pairs[b"SEPARATOR"] = field.separator
    elif field.vector is not None:
        pairs |= _vector(field.vector)
    options = {
        b"CASESENSITIVE": field.is_case_sensitive,
        b"SORTABLE": field.is_sortable,
        b"UNF": field.is_unnormalized or (field.is_sortable and (is_json or field.kind is FieldType.NUMERIC)),
        b"NOSTEM": not field.is_stemmed,
        b"NOINDEX": not field.is_indexed,
        b"WITHSUFFIXTRIE": field.has_suffix_trie,
        b"INDEXEMPTY": field.indexes_empty,
        b"INDEXMISSING": field.indexes_missing,
    }
    flags = [name for name, is_set in options.items() if is_set]
    return {**pairs, b"flags": flags} if is_resp3 else [*(part for pair in pairs.items() for part in pair), *flags]


def _vector(vector: Vector) -> dict[bytes, Any]:
    pairs: dict[bytes, Any] = {
        b"algorithm": vector.algorithm.encode(),
        b"data_type": vector.element_type.encode(),
        b"dim": vector.dimensions,
        b"distance_metric": vector.metric.encode(),
    }
    for name, word in (_DEFAULT_TUNING[vector.algorithm] | dict(vector.tuning)).items():
        pairs[name if name == b"M" else name.lower()] = int(word) if word.isdigit() and len(word) < 19 else word
    return pairs


def _encode(encoder: Encoder, value: object) -> bytes:
    if isinstance(value, dict):
        return encoder.map([_encode(encoder, part) for pair in value.items() for part in pair])
    if isinstance(value, list):
        return array([_encode(encoder, part) for part in value])
    if isinstance(value, float):
        return encoder.double(value)
    if isinstance(value, int):
        return integer(value)
    assert isinstance(value, bytes)
    return bulk(value)
