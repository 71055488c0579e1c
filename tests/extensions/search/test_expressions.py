"""The expressions of APPLY and FILTER."""

import math

import pytest

from cluster.base.errors import CommandError
from cluster.extensions.search.expressions import compile_expression
from cluster.extensions.search.values import Row, Value, number_text

ROW: Row = {b"n": 7.0, b"text": b"Hello", b"digits": b"12", b"place": b"13.361389,38.115556", b"nothing": None}


def value_of(text: str) -> Value:
    return compile_expression(text.encode(), {b"p": b"3"}).evaluate(ROW)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("1 + 2 * 3 ^ 2 - 4 / 2", 17),
        ("2 ^ 3 ^ 2", 512),
        ("10-@n-1", 2),
        ("-2 ^ 2 + @n % 4 * $p", 13),
        ("@digits + 1", 13),
        ("@digits > 9 && @digits < '9'", 1),
        ("1 || 0 && 0", 1),
        ("!(@text == 'Hello') || @text == 5", 0),
        ("exists(@absent) && @absent > 1", 0),
        ("case(exists(@nothing), @absent, 'no')", b"no"),
        ("@nothing == NULL && @nothing < 0", 1),
        ("exp(1000) + 10 ^ 400", math.inf),
        ("log(0)", -math.inf),
        ("floor(-0.5) + CEIL(2.1) + abs(-1) + sqrt(4) + log2(8)", 8),
        (r"""upper('it\'s') == "IT'S" """, 1),
        ("lower(5)", None),
        ("substr(@text, -4, 2)", b"el"),
        ("contains(@text, 'l') + startswith(@text, 'He') + strlen(@text)", 8),
        ("format('%s is %s%%', @text, @n)", b"Hello is 7%"),
        ("split('a, b;;c', ',;')", [b"a", b"b", b"c"]),
        ("timefmt(1700000000)", b"2023-11-14T22:13:20Z"),
        ("parsetime('2023-11-14 22:13:20', '%F %T')", 1700000000),
        ("timefmt(month(1700000000), '%F %R')", b"2023-11-01 00:00"),
        ("minute(1700000000) - hour(1700000000) + day(86401)", 13 * 60 + 86400),
        ("format('%s %s %s', dayofweek(1700000000), dayofyear(1700000000), monthofyear(1700000000))", b"2 317 10"),
        ("year(inf)", None),
        ("floor(geodistance(@place, 15.087269, 37.502669))", 166274),
    ],
)
def test_an_expression_has_its_value(text: str, expected: Value) -> None:
    assert value_of(text) == expected


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "Syntax error at offset 0"),
        ("1 2", "Syntax error at offset 2 near '2'"),
        ("(1", "Syntax error"),
        ("abs(1,", "Syntax error"),
        ("text", "Unknown symbol 'text'"),
        ("matched_terms()", "Unknown function name 'matched_terms'"),
        ("case(1)", "Invalid number of arguments for function 'case'"),
        ("$q", "No such parameter `q`"),
        ("@absent", "consider using EXISTS if applicable for absent"),
        ("@text * 2", "Could not convert"),
        ("@text < 2", "Error converting string"),
        ("strlen(1)", "expected a string"),
        ("format('%s')", "Not enough arguments"),
    ],
)
def test_a_wrong_expression_is_refused(text: str, message: str) -> None:
    with pytest.raises(CommandError, match=message):
        value_of(text)


def test_an_expression_names_its_properties_once() -> None:
    assert compile_expression(b"@b + @a * exists(@b)").names == (b"b", b"a")


def test_numbers_have_twelve_digits_unless_they_are_integers() -> None:
    numbers = (1 / 3, -0.0, 6373878785249699840.0, 1e30, -math.inf, math.nan)
    assert b" ".join(map(number_text, numbers)) == b"0.333333333333 0 6373878785249699840 1e+30 -inf nan"
