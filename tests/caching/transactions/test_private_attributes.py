"""The private attributes of Django and SQLAlchemy that are used, because neither has a public equivalent."""

import ast
from pathlib import Path

from django.db.transaction import atomic
from sqlalchemy.orm import Session

import dynacache

PACKAGE = Path(dynacache.__file__).parent
SOURCES = ["caching/transactions/integrations/**/*.py", "caching/transactions/savepoints/*.py"]


def test_only_two_are_used():
    nodes = [node for each in SOURCES for path in PACKAGE.glob(each) for node in ast.walk(ast.parse(path.read_text()))]
    foreign = {node.attr for node in nodes if isinstance(node, ast.Attribute) and ast.unparse(node.value) != "self"}
    private = {name for name in foreign if name.startswith("_") and not name.endswith("__")}
    assert private == {"_from_testcase", "_connections"}


def test_django_says_whether_a_block_is_that_of_a_test_case():
    assert atomic()._from_testcase is False


def test_sqlalchemy_lists_the_connections_of_a_session(engine):
    """Only savepoints without transaction tracking need this."""
    with Session(engine) as db:
        connection = db.connection()
        assert {first for first, *_ in db.get_transaction()._connections.values()} == {connection}
