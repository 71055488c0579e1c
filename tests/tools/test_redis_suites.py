"""How `make redis-suites` reads the output of Redis's test runners."""

import pytest

from checks.redis_suites.__main__ import Batch, surprises
from checks.redis_suites.expected import EXPECTED_FAILURES
from checks.redis_suites.harness import OUTSIDE_TESTS, Result, read_multi_instance, read_single


def outcomes(results):
    return [(result.test, result.has_passed) for result in results]


def test_a_file_that_is_abandoned_has_a_failure():
    output = "[ok]: one (3 ms)\n[err]: two in tests/unit/a.tcl\nExpected 1\n"
    assert outcomes(read_single("unit/a", output + "[1/1 done]: unit/a")) == [("one", True), ("two", False)]
    assert outcomes(read_single("unit/a", output))[-1] == (OUTSIDE_TESTS, False)


def test_a_file_without_a_test_has_a_failure():
    assert outcomes(read_single("unit/a", "[1/1 done]: unit/a")) == [(OUTSIDE_TESTS, False)]
    output = "Testing unit: 01-a.tcl\nGOOD! No errors."
    assert outcomes(read_multi_instance("cluster", ["cluster/01-a"], output)) == [(OUTSIDE_TESTS, False)]


@pytest.mark.parametrize(
    ("end", "is_complete"),
    [
        ("WARNING 1 test(s) failed.", True),
        ("*** Crash report found in redis_0/log.txt ***\nWARNING 40 test(s) failed.", False),
        ("FAILED: caught an error in the test\nWARNING 2 test(s) failed.", False),
        ("", False),
    ],
)
def test_a_failed_test_does_not_hide_what_follows_it(end, is_complete):
    output = f"Testing unit: 01-a.tcl\n10:00:00> one: FAILED: no\n{end}"
    results = read_multi_instance("cluster", ["cluster/01-a"], output)
    assert outcomes(results) == [("one", False)] + [(OUTSIDE_TESTS, False)] * (not is_complete)


def test_a_failure_and_a_file_that_never_ran_are_both_counted():
    output = "Testing unit: 01-a.tcl\n10:00:00> one: ...\nOK\n10:00:01> two: FAILED: it is not OK\n"
    results = read_multi_instance("cluster", ["cluster/01-a", "cluster/02-b"], output)
    assert outcomes(results) == [("one", True), ("two", False), (OUTSIDE_TESTS, False)]


def test_passing_tests_do_not_hide_the_verdict_of_the_runner():
    output = "Testing unit: 01-a.tcl\n10:00:00> one: OK\n"
    assert outcomes(read_multi_instance("cluster", ["cluster/01-a"], output + "GOOD! No errors.")) == [("one", True)]
    assert outcomes(read_multi_instance("cluster", ["cluster/01-a"], output))[-1] == (OUTSIDE_TESTS, False)


def test_an_unlisted_failure_and_a_listed_pass_are_surprises():
    listed = next(each for each in EXPECTED_FAILURES if not each.depends_on_timing)
    batch, failure = Batch("unit", [listed.file], "hashslot"), Result(listed.file, listed.test, False)
    assert surprises(batch, [failure]) == []
    assert len(surprises(batch, [failure, failure._replace(test="another")])) == 1
    assert len(surprises(batch, [failure, failure])) == 1
    assert len(surprises(batch, [failure._replace(has_passed=True)])) == 1
