"""The compiled modules avoid what mypyc translates wrongly without a warning."""

import ast
import tomllib
from pathlib import Path

import pytest

from hatch_build import sources

ROOT = Path(__file__).parent.parent


def effects_in_slices(tree):
    """mypyc can evaluate the bounds of a slice twice, so they call no method, which could change its object."""
    for bounds in (node for node in ast.walk(tree) if isinstance(node, ast.Slice)):
        for call in (node for node in ast.walk(bounds) if isinstance(node, ast.Call)):
            if isinstance(call.func, ast.Attribute):
                yield call


def reused_exception_names(tree):
    """A name has one type in a whole function, which is the type that it is first given."""
    for function in (node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)):
        nodes = list(ast.walk(function))
        types = {node.id: "" for node in nodes if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)}
        types |= {node.arg: "" for node in nodes if isinstance(node, ast.arg)}
        for handler in (node for node in nodes if isinstance(node, ast.ExceptHandler) and node.name):
            if types.setdefault(handler.name, ast.unparse(handler.type)) != ast.unparse(handler.type):
                yield handler


@pytest.mark.parametrize(
    ("rule", "example"),
    [
        (effects_in_slices, "data[sizer.feed(data) :]"),
        (reused_exception_names, "def f():\n try: g()\n except KeyError as e: pass\n except OSError as e: pass"),
    ],
)
def test_no_compiled_module_breaks_the_rule(rule, example):
    assert len(list(rule(ast.parse(example)))) == 1
    build = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["hatch"]["build"]
    files = sources(ROOT, build["targets"]["wheel"]["hooks"]["custom"])
    found = [(file, node) for file in files for node in rule(ast.parse((ROOT / file).read_text()))]
    assert [f"{file}:{node.lineno}: {ast.unparse(node).splitlines()[0]}" for file, node in found] == []
