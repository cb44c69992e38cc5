"""Constructs that Cython compiles wrongly."""

import ast

from dynacache.common.extensions import modules


def test_no_compiled_module_negates_a_chain_of_is_or_in():
    """Cython compiles ``not (a is b is c)`` as ``a is not b is c``."""
    sources = [path for path in map(modules.source_path, modules.module_names()) if path.suffix == ".py"]
    found = []
    for path in sources:
        for node in ast.walk(ast.parse(path.read_text())):
            match node:
                case ast.UnaryOp(ast.Not(), ast.Compare(ops=[ast.Is() | ast.IsNot() | ast.In() | ast.NotIn(), _, *_])):
                    found.append(f"{path.name}:{node.lineno}")
    assert found == []
