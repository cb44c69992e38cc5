"""Logins with an accepted secret are remembered briefly, and for a bounded number of hosts."""

from dynacache.server.access import secret_grant
from dynacache.server.rotation import HOSTS_LIMIT, LOGIN_KEPT_S, Rotation

OLD, NEW = secret_grant("old"), secret_grant("new")


def test_logins_are_bounded_recent_and_of_the_present_step():
    rotation = Rotation([OLD])
    for number in range(2 * HOSTS_LIMIT):
        rotation.note_login(OLD, f"host{number}", 0.0)
    rotation.note_login(NEW, "updated", 1.0)
    rotation.note_login(OLD, "forgotten", 1.0)
    assert len(rotation.report((), 1.0)["recent_logins"]) == HOSTS_LIMIT
    assert rotation.report((), LOGIN_KEPT_S + 1)["recent_logins"] == ["forgotten"]
    rotation.follow([NEW])
    assert rotation.report((), 1.0)["recent_logins"] == []
