"""Classes of lazy_attrs behave like those of attrs."""

import copy
import functools
import itertools
import weakref
from typing import ClassVar

import attrs
import pytest

from cluster import lazy_attrs

pytestmark = pytest.mark.parametrize("library", [attrs, lazy_attrs])


def point_class(decorator):
    @decorator
    class Point:
        x: int
        y: int = 2
        _tags: tuple = attrs.field(factory=tuple)

        @property
        def total(self):
            return self.x + self.y

    return Point


def test_a_frozen_instance_is_a_value(library):
    point_type = point_class(library.frozen)
    point = point_type(1, tags=("a",))
    assert (point.total, repr(point)) == (3, "Point(x=1, y=2, _tags=('a',))")
    assert len({point, point_type(1, 2, ("a",)), copy.deepcopy(point), attrs.evolve(point, y=3)}) == 2
    assert point != point_class(library.frozen)(1, tags=("a",))
    assert point_type.__match_args__ == ("x", "y", "_tags")
    with pytest.raises(attrs.exceptions.FrozenInstanceError):
        point.x = 5


def test_a_mutable_instance_has_only_its_fields(library):
    point = point_class(library.define(eq=False))(1)
    point.x = 5
    assert (point.total, weakref.ref(point)()) == (7, point)
    assert point != copy.copy(point)
    with pytest.raises(AttributeError):
        point.z = 1
    with pytest.raises(TypeError, match="unhashable"):
        hash(point_class(library.define)(1))


def test_a_member_that_is_replaced_before_the_first_instance_stays_replaced(library):
    point_type = point_class(library.frozen)
    point_type.total = "patched"
    assert point_type(1).total == "patched"


def test_the_first_instances_are_like_the_later_ones(library):
    calls = itertools.count()

    @library.define
    class Job:
        name: str
        _queue: str = attrs.field(default="low", alias="to")
        steps: list = attrs.Factory(list)
        number: int = attrs.field(factory=lambda: next(calls), init=False)
        label: str = attrs.field(init=False)
        is_urgent: bool = attrs.field(default=False, kw_only=True)

        def __attrs_post_init__(self):
            self.label = f"{self._queue}/{self.name}"

    jobs = [Job("mail", to="high", is_urgent=True) for _ in range(2 * lazy_attrs.GENERAL_INSTANCES)]
    assert [(job.label, job.steps, job.number, job.is_urgent) for job in jobs] == [
        ("high/mail", [], number, True) for number in range(len(jobs))
    ]
    assert jobs[0].steps is not jobs[1].steps


@pytest.mark.parametrize(
    ("arguments", "keywords"),
    [((), {}), ((1, 2, (), 4), {}), ((1,), {"x": 1}), ((1,), {"_tags": ()})],
)
def test_a_wrong_call_is_refused(library, arguments, keywords):
    with pytest.raises(TypeError, match="argument"):
        point_class(library.frozen)(*arguments, **keywords)


def test_no_code_is_compiled_for_the_first_instances(library, monkeypatch):
    compiled, real_compile = [], compile
    monkeypatch.setattr("builtins.compile", lambda *arguments: compiled.append(arguments) or real_compile(*arguments))
    point_type = point_class(library.frozen)
    assert point_type(1).total == 3
    assert bool(compiled) is (library is attrs)
    assert [field.name for field in attrs.fields(point_type)] == ["x", "y", "_tags"]
    assert compiled


@pytest.mark.parametrize(
    "use",
    [repr, hash, copy.copy, attrs.asdict, attrs.evolve, lambda point: point == point, lambda point: point != point],  # noqa: PLR0124
)
def test_each_generated_member_can_be_the_first_that_is_used(library, use):
    point = point_class(library.frozen)(1)
    first = use(point)
    assert attrs.has(type(point))
    assert first == use(point)


def test_a_field_is_frozen_from_the_first_instance_on(library):
    with pytest.raises(attrs.exceptions.FrozenInstanceError):
        point_class(library.frozen)(1).x = 5
    with pytest.raises(attrs.exceptions.FrozenInstanceError):
        del point_class(library.frozen)(1).x


def test_a_converter_and_a_validator_apply_to_the_first_instance(library):
    @library.define
    class Port:
        number: int = attrs.field(converter=int, validator=attrs.validators.gt(0))

    with pytest.raises(ValueError, match="must be > 0"):
        Port("0")
    assert Port("7000").number == 7000


def test_rare_features_work(library):
    @library.frozen
    class Child(point_class(library.frozen)):
        z: int = 3

    @library.define
    class Counted:
        count: ClassVar[int] = 7

    @library.define(repr=False)
    class Marked:
        def __repr__(self):
            return f"!{super().__repr__()}"

    @library.define
    class Cached:
        @functools.cached_property
        def value(self):
            return object()

    cached = Cached()
    assert (attrs.astuple(Child(1)), Counted.count, repr(Marked())[:2]) == ((1, 2, (), 3), 7, "!<")
    assert cached.value is cached.value


def test_two_threads_may_complete_a_class_at_once(library, monkeypatch):
    @library.frozen(repr=False)  # The placeholder for __repr__ is deleted, and not replaced.
    class Point:
        x: int

    def delete_second(owner, name):
        type.__delattr__(owner, name)  # The other thread is first.
        type.__delattr__(owner, name)

    monkeypatch.setattr(lazy_attrs, "delattr", delete_second, raising=False)
    assert Point.__match_args__ == ("x",)


def test_a_struct_has_its_fields_before_its_first_instance(library):
    class Struct:
        __mypyc_attrs__ = ("x",)
        x: int

    decorator = lazy_attrs.define_in_place if library is lazy_attrs else attrs.define(slots=False)
    result = decorator(Struct)
    for name in ("__attrs_attrs__", "__init__"):  # As mypyc does.
        setattr(Struct, name, getattr(result, name))
    assert [field.name for field in attrs.fields(Struct)] == ["x"]
    assert Struct(1) == Struct(1)
