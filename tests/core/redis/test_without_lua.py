"""A node on which the package lupa is not installed."""

import sys

import pytest

from tests.core.redis.local import Local


@pytest.fixture
def local(monkeypatch):
    monkeypatch.setitem(sys.modules, "lupa.lua51", None)
    monkeypatch.delitem(sys.modules, "dynacache.core.redis.lua.interpreter", raising=False)
    return Local()


@pytest.mark.parametrize(
    "command", ["EVAL return 0", "EVAL return 1 key", "EVAL_RO return 1 key", "SCRIPT LOAD return"]
)
def test_a_script_is_refused_with_the_command_that_installs_lua(local, command):
    session = local.open()
    refusal, *others = local.ask(session, command, "SET key 1", "INCR key").splitlines()
    assert refusal.startswith(b"-ERR Lua scripts need the package lupa on every node: pip install 'dynacache[lua]'")
    assert others == [b"+OK", b":2"]
