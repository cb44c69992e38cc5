"""Switches off a short cut that stands inside a function, so that a test can compare it with the general path."""

import ast
import inspect
import textwrap
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from types import CodeType
from unittest.mock import patch


@contextmanager
def general_path(short_cuts) -> Iterator[None]:
    """Force conditions to a value. Each short cut is (function, start of the condition's source, value).

    Fails if a condition is not in its function, or if forcing it never made a difference.
    """
    unused, trees = {(function, start) for function, start, _ in short_cuts}, {}

    def forced(number, found):
        function, start, value = short_cuts[number]
        if bool(found) != value:
            unused.discard((function, start))
        return value

    for number, (function, start, _) in enumerate(short_cuts):
        tree = trees.setdefault(function, ast.parse(textwrap.dedent(inspect.getsource(function))))
        forcing = _Forcing(number, start)
        forcing.visit(tree)
        assert forcing.is_found, f"{function.__qualname__} has no condition {start!r}"
    with ExitStack() as stack:
        for function, tree in trees.items():
            module = compile(ast.fix_missing_locations(tree), function.__code__.co_filename, "exec")
            stack.callback(setattr, function, "__code__", function.__code__)
            function.__code__ = next(each for each in module.co_consts if isinstance(each, CodeType))
            stack.enter_context(patch.dict(function.__globals__, _forced=forced))
        yield
    assert not unused, f"short cuts that the test never reaches: {unused}"


class _Forcing(ast.NodeTransformer):
    """Replaces the first outermost expression whose source has a given start."""

    def __init__(self, number, start):
        self.number, self.start, self.is_found = number, start, False

    def visit(self, node):
        if self.is_found or not isinstance(node, ast.expr) or not ast.unparse(node).startswith(self.start):
            return self.generic_visit(node)
        self.is_found = True
        return ast.Call(ast.Name("_forced", ast.Load()), [ast.Constant(self.number), node], [])
