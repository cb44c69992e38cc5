"""Command lines that invalidate: what is asked, and the exit codes."""

import pytest

from tests.cli.conftest import Ran
from tests.core.node.direct.rig import plain


@pytest.mark.parametrize(
    ("arguments", "call"),
    [
        (("invalidate", "key", "k", "--level", "all"), ("invalidate", "k", "all")),
        (("invalidate", "version", "k", "01ff"), ("invalidate_version", "k", b"\x01\xff", None)),
        (("invalidate", "tag", "red"), ("invalidate_tag", "red", True, None)),
        (("invalidate", "tag", "red", "--now", "--level", "one"), ("invalidate_tag", "red", False, "one")),
        (("invalidate", "pattern", "user:*"), ("invalidate_pattern", "user:*", True, None)),
        (("flush",), ("flush", True, None)),
        (("set", "k", "v", "--tag", "red", "--tag", "blue"), ("set", "k", "v", None, None, ("red", "blue"))),
    ],
)
def test_what_is_asked(command, fake_client, arguments: tuple[str, ...], call: object):
    fake_client.values |= {b"k": "v"}
    assert command(*arguments).code == 0
    assert [each for each in fake_client.calls if each[0] != "report"] == [call]


def test_what_was_not_there(command, fake_client):
    assert command("invalidate", "key", "k") == Ran(3, "", "key 'k' not found\n")
    assert command("invalidate", "version", "k", "00").code == 3
    assert command("invalidate", "version", "k", "no digits").code == 2


def test_a_flush_says_that_a_namespace_has_no_settings_and_no_keys(command, cores):
    cores.cluster.ask("n1", plain(b"\0\x08sessionsada"))
    command("namespaces set empty --sliding")
    for name in ("sessions", "empty"):
        assert command("flush", "-n", name) == Ran(0, "invalidated\n", "")
    cores.cluster.kill("n3")
    said = "nothing to invalidate: namespace sesions has no settings and no keys; did you mean sessions?\n"
    assert command("flush -n sesions") == Ran(0, "", said)
    assert [call[0] for call in cores.calls].count("flush") == 3, "a node that is down may have keys"
