"""The digest of a return annotation follows the fields of its classes."""

import sys
import types

import pytest

from dynacache.caching.results.annotation_outlines import result_digest


@pytest.fixture
def digest(monkeypatch):
    def of(annotation, classes=""):
        module = types.ModuleType("shop")
        monkeypatch.setitem(sys.modules, "shop", module)
        imports = "import attrs, dataclasses, datetime, enum, pydantic, typing"
        exec(f"{imports}\n{classes}\ndef read() -> {annotation}: pass", vars(module))
        return result_digest(module.read)

    return of


@pytest.mark.parametrize("annotation", ["User", "'dict[str, list[User]] | None'", "Team"])
@pytest.mark.parametrize(
    "source",
    [
        "class User(pydantic.BaseModel): {}: str",
        "class User(pydantic.BaseModel): _{}: str",
        "class User(typing.TypedDict): {}: str",
        "class User(typing.NamedTuple): {}: str",
        "class User(enum.Enum): {} = 1",
        "@dataclasses.dataclass\nclass User: {}: 'User'",
        "@attrs.define\nclass User: {}: str",
        "class User: {}: str",
        "class User:\n def __init__(self, row): self.{} = row[0]",
    ],
)
def test_a_field_counts_at_any_depth(digest, annotation, source):
    source = "@dataclasses.dataclass\nclass Team: users: 'list[User]'\n" + source
    first, same, other = (digest(annotation, source.format(field)) for field in ("name", "name", "email"))
    assert first == same != other


def test_the_digest_does_not_depend_on_whether_a_model_has_been_used(digest):
    source = "class Team(pydantic.BaseModel): users: list['User']\nclass User(pydantic.BaseModel): name: str\n"
    assert digest("Team", source) == digest("Team", source + "Team(users=[])") != b""


def test_the_spelling_of_a_union_does_not_count(digest):
    source = "class User: name: str"
    assert digest("typing.Optional[typing.List[User]]", source) == digest("None | list[User]", source) != b""


@pytest.mark.parametrize("annotation", ["None", "dict[str, typing.Any]", "list[datetime.date]", "'Undefined'"])
def test_plain_data_has_no_digest(digest, annotation):
    assert digest(annotation) == result_digest(lambda: 1) == b""
