"""Write all mutations into one copy of the source, each as ``mutated if _is_on(number) else original``."""

from __future__ import annotations

import ast
import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple


class Mutation(NamedTuple):
    path: str
    line: int
    place: int
    """The position of the original expression or statement in ``ast.walk`` of its module."""
    original: str
    mutated: str

    def __str__(self) -> str:
        return f"{self.path}:{self.line}: {self.original} -> {self.mutated}"


def difference(path: str, source: str, mutated: str) -> Mutation | None:
    """Return the smallest expression or simple statement that differs, or None if it cannot be switched."""
    try:
        pair: tuple[ast.AST, ast.AST] = ast.parse(source), ast.parse(mutated)
    except SyntaxError:
        return None
    nodes, smallest = list(ast.walk(pair[0])), None
    while True:
        old, new = pair
        if isinstance(old, ast.Assert | ast.pattern):
            return None
        if isinstance(old, ast.stmt | ast.expr) and _can_switch(old):
            smallest = Mutation(path, old.lineno, nodes.index(old), ast.unparse(old), ast.unparse(new))
        olds, news = list(ast.iter_child_nodes(old)), list(ast.iter_child_nodes(new))
        if type(old) is not type(new) or len(olds) != len(news):
            return smallest
        changed = [each for each in zip(olds, news, strict=True) if ast.dump(each[0]) != ast.dump(each[1])]
        if len(changed) != 1:
            return smallest
        pair = changed[0]
        if pair[0] is getattr(old, "annotation", None) or pair[0] is getattr(old, "returns", None):
            return None


def _can_switch(node: ast.stmt | ast.expr) -> bool:
    if isinstance(node, ast.stmt):
        return not any(isinstance(part, ast.stmt) for part in ast.walk(node) if part is not node)
    is_read = isinstance(getattr(node, "ctx", ast.Load()), ast.Load)
    return is_read and not isinstance(node, ast.Slice | ast.Starred | ast.FormattedValue)


class _Switcher(ast.NodeTransformer):
    def __init__(self, mutated: dict[ast.AST, tuple[int, str]]) -> None:
        self._mutated = mutated

    def visit(self, node: ast.AST) -> ast.AST:
        self.generic_visit(node)
        if node not in self._mutated:
            return node
        number, text = self._mutated[node]
        is_on = ast.parse(f"_is_on({number})", mode="eval").body
        if isinstance(node, ast.expr):
            return ast.IfExp(is_on, ast.parse(text, mode="eval").body, node)
        assert isinstance(node, ast.stmt)
        return ast.If(is_on, ast.parse(text).body, [node])


def instrument(copy: Path, mutations: Sequence[Mutation]) -> None:
    """Rewrite the files in ``copy``, and add the module ``cluster.switches``."""
    shutil.copy(Path(__file__).with_name("switches.py"), copy / "cluster")
    (copy / "cluster/switches.bin").write_bytes(bytes(2 * len(mutations)))
    for path in {mutation.path for mutation in mutations}:
        tree = ast.parse((copy / path).read_text())
        nodes = list(ast.walk(tree))
        mutated = {nodes[each.place]: (n, each.mutated) for n, each in enumerate(mutations) if each.path == path}
        _Switcher(mutated).visit(tree)
        first = next(n for n, node in enumerate(tree.body) if not isinstance(node, ast.Expr | ast.ImportFrom))
        tree.body[first:first] = ast.parse("from cluster.switches import is_on as _is_on").body
        (copy / path).write_text(ast.unparse(tree))
