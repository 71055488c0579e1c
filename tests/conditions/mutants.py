"""The conditions of a module, and the switch that changes one of them while the module runs.

Conditions  A condition is the test of an ``if``, a ``while`` or a ``case``, an operand of ``and`` or ``or``, a
            comparison, or the result of a function that returns ``bool``. Only those in functions count, and none in
            an ``assert``.
Mutants     Each condition has three: it is negated, always true, or always false. One of the last two drops it.
"""

from __future__ import annotations

import ast
import enum
from collections.abc import Iterator
from types import CodeType
from typing import Final, NamedTuple

SWITCH: Final = "__switch__"
"""The global name under which a prepared module finds :meth:`Switch.decide`."""
_FLAGS: Final = ("is_", "has_", "may_", "must_", "can_")
"""The beginnings of the names of variables that hold a truth value."""


class Condition(NamedTuple):
    path: str
    line: int
    text: str


class Change(enum.Enum):
    NEGATED = "negated"
    TRUE = "always true"
    FALSE = "always false"

    def apply(self, truth: bool) -> bool:
        return not truth if self is Change.NEGATED else self is Change.TRUE


class Mutant(NamedTuple):
    number: int
    """The index of the condition in :attr:`Switch.conditions`."""
    change: Change


class Switch:
    """The conditions of all prepared modules, and the mutant that is turned on."""

    def __init__(self) -> None:
        self.conditions: list[Condition] = []
        self.mutant: Mutant | None = None
        self.seen: set[tuple[int, bool]] = set()
        """The numbers of the conditions that have run, with their results."""

    def prepare(self, source: str, path: str) -> CodeType:
        """Compile a module so that each of its conditions passes through :meth:`decide`."""
        tree = ast.parse(source)
        numbers = {}
        for node in sorted(set(_conditions_in(tree)), key=lambda node: (node.lineno, node.col_offset, ast.dump(node))):
            numbers[node] = len(self.conditions)
            self.conditions.append(Condition(path, node.lineno, ast.unparse(node)))
        _Wrapper(numbers).visit(tree)
        return compile(ast.fix_missing_locations(tree), path, "exec", dont_inherit=True)

    def decide(self, number: int, value: object) -> object:
        """Return the value of a condition, or the opposite truth value if the mutant wants that."""
        truth = bool(value)
        self.seen.add((number, truth))
        if self.mutant is None or self.mutant.number != number or self.mutant.change.apply(truth) == truth:
            return value
        return not truth


class _Wrapper(ast.NodeTransformer):
    def __init__(self, numbers: dict[ast.expr, int]) -> None:
        self._numbers = numbers

    def visit(self, node: ast.AST) -> ast.AST:
        self.generic_visit(node)
        if not isinstance(node, ast.expr) or node not in self._numbers:
            return node
        call = ast.Call(ast.Name(SWITCH, ast.Load()), [ast.Constant(self._numbers[node]), node], [])
        return ast.copy_location(call, node)


def _conditions_in(node: ast.AST, function: ast.FunctionDef | None = None) -> Iterator[ast.expr]:
    if isinstance(node, ast.Assert):
        return
    if function is not None:
        for test in _truth_values_of(node, function):
            yield from _operands(test)
    for child in ast.iter_child_nodes(node):
        yield from _conditions_in(child, node if isinstance(node, ast.FunctionDef) else function)


def _truth_values_of(node: ast.AST, function: ast.FunctionDef) -> list[ast.expr]:
    match node:
        case ast.If(test=test) | ast.IfExp(test=test) | ast.While(test=test) | ast.match_case(guard=ast.expr() as test):
            return [test]
        case ast.comprehension(ifs=tests):
            return tests
        case ast.BoolOp(op=ast.Or(), values=operands):
            return operands[:-1]  # The last one can be a default, as in ``name or "unknown"``.
        case ast.BoolOp() | ast.Compare() | ast.UnaryOp(op=ast.Not()):
            return [node]
        case ast.Return(value=ast.expr() as value) if function.returns and ast.unparse(function.returns) == "bool":
            return [value]
        case (
            ast.Assign(targets=[ast.Name(id=name) | ast.Attribute(attr=name)], value=value)
            | ast.keyword(arg=str(name), value=value)
        ) if name.lstrip("_").startswith(_FLAGS):
            return [value]
    return []


def _operands(test: ast.expr) -> Iterator[ast.expr]:
    """Yield the parts of a test that have no ``and``, ``or`` or ``not`` at their top."""
    match test:
        case ast.BoolOp(values=operands):
            for operand in operands:
                yield from _operands(operand)
        case ast.UnaryOp(op=ast.Not(), operand=operand):
            yield from _operands(operand)
        case ast.Constant():
            pass
        case _:
            yield test
