"""CI's sample of the slow tests."""

from tests.support.sample import ONE_IN, draw, seed_of

SLOW = [f"test_{size}.py::test[{case}]" for size in (1, 2, 3, 60) for case in range(size)]


def test_every_sample_has_each_file_and_the_samples_reach_every_test():
    samples = [draw(SLOW, [], str(seed)) for seed in range(200)]

    assert all(len({test.partition("::")[0] for test in sample}) == 4 for sample in samples)
    assert set().union(*samples) == set(SLOW)
    assert sum(map(len, samples)) / len(samples) < 4 + len(SLOW) / ONE_IN


def test_the_order_of_collection_does_not_matter():
    assert draw(SLOW, [], "a") == draw(SLOW[::-1], [], "a")


def test_a_file_that_ci_runs_anyway_needs_no_slow_test():
    assert set() in [draw(["a.py::slow"], ["a.py::fast"], seed) for seed in "abc"]


def test_the_seed_follows_the_source_but_not_what_running_it_leaves(tmp_path):
    (tmp_path / "node").mkdir()
    (tmp_path / "node/a.py").write_text("a")
    seed = seed_of(tmp_path)
    (tmp_path / "node/a.pyc").write_text("bytecode")
    assert seed_of(tmp_path) == seed
    (tmp_path / "node/a.py").write_text("b")
    assert seed_of(tmp_path) != seed
