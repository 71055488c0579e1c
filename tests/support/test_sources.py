import pytest

from tests.support.sources import matching


def test_matching_fails_for_a_pattern_without_files_although_another_has_some(tmp_path):
    (tmp_path / "engine.py").touch()
    assert matching(tmp_path, "*.py") == [tmp_path / "engine.py"]
    with pytest.raises(FileNotFoundError, match=r"matches moved/\*\.py$"):
        matching(tmp_path, "*.py", "moved/*.py")
