"""The NamedTuple of named_tuples.py makes the same classes as typing's."""

from __future__ import annotations

import typing

import pytest

from cluster import named_tuples


@pytest.mark.parametrize("base", [typing.NamedTuple, named_tuples.NamedTuple])
def test_a_class_has_its_fields_defaults_and_methods(base):
    class Span(base):
        """Two numbers."""

        first: int
        last: int = 9

        @property
        def size(self):
            return self.last - self.first

        def __str__(self):
            return f"{self.first}-{self.last}"

    span = Span(1)
    assert (span, span.size, str(span), repr(span._replace(last=2))) == ((1, 9), 8, "1-9", "Span(first=1, last=2)")
    assert (Span.__doc__, Span.__module__, Span.__bases__) == ("Two numbers.", __name__, (tuple,))
    assert Span.__match_args__ == ("first", "last")
    with pytest.raises(AttributeError):
        span.other = 1
