"""Requests to every member."""

from types import SimpleNamespace

import pytest

from dynacache.cli.members import Member, command_to_all, report_from_all
from dynacache.errors import PermissionDenied, UnavailableError

ADDRESS = "127.0.0.1:7401"


@pytest.mark.parametrize(("node", "named"), [(ADDRESS, ADDRESS), ("n2", f"n2: {ADDRESS}")])
def test_a_failure_shows_the_address_once(node, named) -> None:
    def refuse(*_, address, timeout):
        raise UnavailableError(f"{address}: Connection refused")

    context = SimpleNamespace(client=SimpleNamespace(report=refuse))
    replies = report_from_all(context, "alerts", members=[Member(node, ADDRESS, "alive", "", {})])
    assert replies.error_notes() == (f"no reply from {named}: Connection refused",)


@pytest.mark.parametrize("send", [report_from_all, command_to_all])
def test_a_denial_ends_the_command(send) -> None:
    def deny(*_, address, timeout):
        raise PermissionDenied("not allowed")

    context = SimpleNamespace(client=SimpleNamespace(report=deny, command=deny))
    with pytest.raises(PermissionDenied):
        send(context, "any", {}, [Member("n1", ADDRESS, "alive", "", {})])
