"""The compiled modules avoid what mypyc translates wrongly without a warning."""

import ast
import re
import tomllib
from pathlib import Path

import pytest

from hatch_build import sources

ROOT = Path(__file__).parent.parent
_ENFORCED = re.compile(r"(bytes|str|int|float|bool|(list|tuple|dict)\[.*\])( \| None)?")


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


def checks_behind_annotations(tree):
    """A value of the wrong type raises TypeError at the annotation, before the check that would refuse it."""
    for function in (node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef)):
        typed = {node.arg: node.annotation for node in ast.walk(function) if isinstance(node, ast.arg)}
        typed |= {
            ast.unparse(each.target): each.annotation for each in ast.walk(function) if type(each) is ast.AnnAssign
        }
        for guard in (node for node in ast.walk(function) if type(node) is ast.If and type(node.body[0]) is ast.Raise):
            for name in re.findall(r"\b(?:type|isinstance)\((\w+)[,)]", ast.unparse(guard.test)):
                if typed.get(name) and _ENFORCED.fullmatch(ast.unparse(typed[name])):
                    yield guard


def compiled_files():
    build = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["hatch"]["build"]
    return sources(ROOT, build["targets"]["wheel"]["hooks"]["custom"])


@pytest.mark.parametrize(
    ("rule", "example"),
    [
        (effects_in_slices, "data[sizer.feed(data) :]"),
        (reused_exception_names, "def f():\n try: g()\n except KeyError as e: pass\n except OSError as e: pass"),
        (checks_behind_annotations, "def f(key: bytes):\n if type(key) is not bytes: raise ValueError"),
    ],
)
def test_no_compiled_module_breaks_the_rule(rule, example):
    assert len(list(rule(ast.parse(example)))) == 1
    found = [(file, node) for file in compiled_files() for node in rule(ast.parse((ROOT / file).read_text()))]
    assert [f"{file}:{node.lineno}: {ast.unparse(node).splitlines()[0]}" for file, node in found] == []


def test_classes_with_interpreted_subclasses_allow_them():
    compiled, closed, bases = compiled_files(), set(), set()
    for path in (*ROOT.glob("dynacache/**/*.py"), *ROOT.glob("sim/**/*.py")):
        file, body = path.relative_to(ROOT).as_posix(), ast.parse(path.read_text()).body
        origins = {
            alias.asname or alias.name: (f"{node.module}".replace(".", "/") + ".py", alias.name)
            for node in body
            if isinstance(node, ast.ImportFrom)
            for alias in node.names
        }
        for node in (node for node in body if isinstance(node, ast.ClassDef)):
            if file not in compiled:
                bases |= {origins.get(ast.unparse(base)) for base in node.bases}
            elif "mypyc_attr(allow_interpreted_subclasses=True)" not in map(ast.unparse, node.decorator_list):
                closed.add((file, node.name))
    assert ("dynacache/coordinator/in_flight.py", "Pending") in bases
    assert bases & closed == set()
