"""The manual keeps its shape: every link arrives, every page is listed, and the guides stay short."""

import re
from collections import Counter
from pathlib import Path

import pytest

from docs.words import MAINTAINERS_CONTENTS, Words, contents, count, maintainers_pages, users_pages
from tests.pages import PAGES, ROOT, each_page, read

DOCS = ROOT / "docs"
GUIDES = sorted(DOCS.glob("guides/*.md"))
OPERATIONS = sorted([*DOCS.glob("operations/*.md"), *DOCS.glob("deploy/*.md")])
SOURCE_SUFFIXES = {".py", ".pyx", ".c", ".js", ".html", ".json", ".yml", ".yaml", ".toml", ".cfg", ".service"}
REMEDY = "put a rare case in the docstring or test of its code; `python -m docs.words` counts each page"


def headings(page: Path) -> list[str]:
    prose = re.sub(r"^```.*?^```", "", read(page), flags=re.DOTALL | re.MULTILINE)
    return re.findall(r"^#{1,3} (.*)", prose, re.MULTILINE)


def anchors(page: Path) -> Counter[str]:
    return Counter(re.sub(r"[^\w -]", "", heading).lower().replace(" ", "-") for heading in headings(page))


def links(page: Path) -> list[tuple[Path, str]]:
    """Return the file and the anchor, which may be empty, of each link within the repository."""
    found = re.findall(r"\]\(([\w./-]*)(?:#([\w-]+))?\)", read(page))
    return [((page.parent / path).resolve() if path else page, anchor) for path, anchor in found]


def linked_files(page: Path) -> set[Path]:
    return {path for path, _ in links(page)}


def arrives(path: Path, anchor: str) -> bool:
    """Return whether the file exists, and has exactly one heading for the anchor."""
    return path.exists() and (not anchor or anchors(path)[anchor] == 1)


def sources(*folders: str) -> list[Path]:
    paths = [path for folder in folders for path in (ROOT / folder).rglob("*")]
    return [path for path in paths if path.suffix in SOURCE_SUFFIXES and "_build" not in path.parts]


def words(text: str) -> int:
    return len(text.split())


@each_page
def test_links_arrive(page: Path) -> None:
    assert [link for link in links(page) if not arrives(*link)] == []


@each_page
def test_named_paths_exist(page: Path) -> None:
    paths = [ROOT / path for path in re.findall(r"`((?:dynacache|sim|tests|docs|\.ci)/[\w./-]*)", read(page))]
    assert [path for path in paths if not path.exists() and "_build" not in path.parts] == []


def test_links_from_code_alerts_dashboards_and_recipes_arrive() -> None:
    named = {
        (source.name, path, anchor)
        for source in sources("dynacache", "sim", "docs", "tests")
        for path, anchor in re.findall(r"(?<![\w/])(docs/[\w/-]+(?:\.\w+)*)(?:#([\w-]+))?", read(source))
    }
    assert ("alerts.yml", "docs/operations/alerts.md", "nodedown") in named
    assert [(source, path, anchor) for source, path, anchor in named if not arrives(ROOT / path, anchor)] == []


def test_sections_that_messages_name_exist() -> None:
    code = "".join(map(read, sources("dynacache")))
    named = set(re.findall(r"'([^'\n]+)' in the manual", code))
    assert named
    assert named <= {heading for page in PAGES for heading in headings(page)}


def test_every_page_is_in_one_table_of_contents() -> None:
    listed = [each for page in PAGES for each in contents(page)]
    assert sorted([DOCS / "index.md", *listed]) == [page for page in PAGES if DOCS in page.parents]


@pytest.mark.parametrize("index", [DOCS / "reference/index.md", MAINTAINERS_CONTENTS], ids=["reference", "maintainers"])
def test_an_index_links_to_every_page_of_its_contents(index: Path) -> None:
    assert contents(index)
    assert set(contents(index)) - linked_files(index) == set()
    assert index in linked_files(ROOT / "README.md")


def test_the_readme_lists_every_guide_on_one_screen() -> None:
    section = read(ROOT / "README.md").partition("## Documentation")[2]
    listed = [ROOT / path for path in re.findall(r"\]\((.+?)\)", section)]
    assert {*GUIDES, *OPERATIONS} - set(listed) == set()
    assert len(listed) <= 44


def test_a_user_can_finish_the_manual() -> None:
    assert len(GUIDES) <= 21
    assert len(OPERATIONS) <= 10
    assert sum(words(read(page)) for page in GUIDES + OPERATIONS) <= 29_000, REMEDY


def test_what_a_user_must_read_does_not_grow() -> None:
    """Do not raise this limit."""
    assert sum(count(read(page)).written for page in users_pages()) <= 44_000, REMEDY


def test_the_maintainers_pages_do_not_take_what_users_are_spared() -> None:
    assert sum(count(read(page)).written for page in maintainers_pages()) <= 16_000, REMEDY


def test_only_the_blocks_that_a_program_writes_are_counted_apart() -> None:
    text = "One <!-- generated: a -->\nb c\n<!-- end --> two <!-- measured: d -->\ne\n<!-- end --> three"
    assert count(text) == Words(written=3, generated=17)


@pytest.mark.parametrize("guide", GUIDES, ids=lambda guide: guide.name)
def test_a_guide_teaches_the_usual_case(guide: Path) -> None:
    text = read(guide)
    assert words(text.partition("```")[0]) <= 100, "begin with an example"
    assert words(text) <= 2_200, REMEDY
    assert "Limits" not in headings(guide), REMEDY
