"""Finds the statements by which a module assigns to a field of a part of ``Server``."""

import ast
from collections.abc import Iterator, Sequence

_Assignment = tuple[ast.expr, ast.expr | None, ast.stmt | ast.expr]
_Aliases = dict[str, list[str]]


def assigned_fields(source: str) -> Iterator[tuple[str, ast.stmt | ast.expr]]:
    """Yield paths such as ``saving.saver.saves``, each with its statement.

    Aliases are followed: local ones, and those that a module keeps in an attribute of ``self``.
    """
    functions = [
        node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
    ]
    assignments = [list(_assignments(function)) for function in functions]
    attributes = {name: path for each in assignments for name, path in _aliases(each, {}).items() if "." in name}
    for each in assignments:
        aliases = _aliases(each, attributes)
        for target, _value, statement in each:
            # Without a path before it, the target is an attribute of the server: a part is being installed.
            if isinstance(target, ast.Attribute) and (owner := _path(target.value, aliases)):
                yield ".".join([*owner, target.attr]), statement


def _assignments(function: ast.AST) -> Iterator[_Assignment]:
    pairs: Sequence[tuple[ast.expr, ast.expr | None]]
    for node in ast.walk(function):
        match node:
            case ast.Assign(targets=targets, value=value):
                pairs = [(target, value) for target in targets]
            case ast.AnnAssign() | ast.NamedExpr():
                pairs = [(node.target, node.value)]
            case ast.AugAssign():
                pairs = [(node.target, None)]
            case _:
                continue
        for left, right in pairs:
            if not isinstance(left, ast.Tuple):
                yield left, right, node
            elif isinstance(right, ast.Tuple):
                yield from ((*pair, node) for pair in zip(left.elts, right.elts, strict=False))
            else:
                yield from ((each, None, node) for each in left.elts)


def _aliases(assignments: Sequence[_Assignment], known: _Aliases) -> _Aliases:
    aliases = dict(known)
    for target, value, _statement in assignments:
        if (name := _name(target)) and (path := _path(value, aliases)):
            aliases[name] = path
    return aliases


def _name(node: ast.expr | None) -> str | None:
    match node:
        case ast.Name(id=name):
            return name
        case ast.Attribute(value=ast.Name(id="self"), attr=name):
            return f"self.{name}"
    return None


def _path(node: ast.expr | None, aliases: _Aliases) -> list[str] | None:
    """Return the attributes that lead from the server to an expression, or None if it does not start there."""
    match node:
        case ast.Name(id="server") | ast.Attribute(attr="server" | "_server"):
            return []
        case _ if (alias := _name(node)) is not None and alias in aliases:
            return aliases[alias]
        case ast.Attribute(value=value, attr=name) if (path := _path(value, aliases)) is not None:
            return [*path, name]
    return None
