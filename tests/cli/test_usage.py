"""Mistakes on a command line, as people are told of them."""

import pytest


@pytest.mark.parametrize(
    ("line", "told"),
    [
        ("get", 'Command "get" needs KEY.'),
        ("touch k", 'Command "touch" needs SECONDS.'),
        ("hash set k", 'Command "hash set" needs FIELD.'),
        ("set k v --ttl", 'Command "set" parameter --ttl requires an argument.'),
        ("delete a b c", "unexpected arguments: b c"),
        ("set k -x", "Unknown option: -x. A value that begins with - goes after --"),
        ("set k v --soon", "Unknown option: --soon."),
        ("status", 'Unknown command "status". Did you mean `dynacache cluster status`?'),
        ("hget k f", "hget is a Redis command; use `dynacache hash get`"),
    ],
)
def test_a_mistake_is_one_sentence(command, line: str, told: str):
    ran = command(*line.split())
    assert (ran.code, ran.out) == (2, "")
    assert ran.err.startswith(f"dynacache: {told}")
    assert ran.err.endswith(" (see --help)\n")
