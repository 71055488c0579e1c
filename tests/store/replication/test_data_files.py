"""Whether a master without keys has lost its data, or its clients have deleted it."""

from __future__ import annotations

import pytest

from cluster.store.replication.data_files import DataFiles, Provenance
from tests.support.histories import history

REPLICAS = {
    "behind": "a:30",
    "inexact": "a:30:500",
    "truncated before the end of the files": "a:0:9000 | a:30:9000",
    "truncated after it": "a:0:200 | a:41:200",
    "former master": "z:70",
    "ahead": "a:41",
    "inexact and ahead": "a:40:900",
    "missed failover": "b:90 a:35",
    "unrelated": "c:90",
    "no history": "",
}
COMPARABLE = ["behind", "inexact", "truncated before the end of the files", "former master"]


@pytest.mark.parametrize(
    ("files", "loaded", "superseded"),
    [
        (DataFiles(), "a:40 z:20", COMPARABLE),
        (DataFiles(is_current=True), "a:40 z:20", [*COMPARABLE, "missed failover", "no history"]),
        (DataFiles(is_aof=True), "a:40 z:20", [*COMPARABLE, "missed failover", "no history"]),
        (DataFiles(provenance=Provenance.REPLACED), "a:40 z:20", ["behind"]),
        (DataFiles(is_current=True), "d:0", []),
        (DataFiles(is_current=True), "", []),
    ],
)
def test_which_replicas_the_files_of_an_emptied_master_supersede(
    files: DataFiles, loaded: str, superseded: list[str]
) -> None:
    names = [name for name, text in REPLICAS.items() if files.were_emptied_after(history(loaded), history(text))]

    assert names == superseded
