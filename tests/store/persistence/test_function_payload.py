"""The payload of FUNCTION DUMP."""

import pytest

from cluster.base.errors import RdbError
from cluster.store.persistence.function_payload import dump_libraries, restore_libraries


def test_a_truncated_library_is_refused_wherever_it_ends() -> None:
    sources = [b"first", bytes(range(70))]
    payload = dump_libraries(sources)
    assert list(restore_libraries(payload)) == sources

    for size in range(len(dump_libraries(sources[:1])) + 1, len(payload)):
        with pytest.raises(RdbError, match="Failed loading library payload"):
            list(restore_libraries(payload[:size]))
