"""Options: what follows from them."""

import pytest

from sim.options import FIRST_NAMESPACE, Options, factor_of, write_quorum


@pytest.mark.parametrize(("factor", "quorum"), [(1, 1), (2, 2), (3, 2), (5, 3)])
def test_quorums(factor: int, quorum: int) -> None:
    assert write_quorum(Options(replication_factor=factor)) == quorum


def test_the_first_namespace_may_have_its_own_replication_factor() -> None:
    options = Options(namespaces=2, first_factor=5)
    assert [factor_of(options, name) for name in ("", FIRST_NAMESPACE, "s2")] == [0, 5, 0]
    assert write_quorum(options, FIRST_NAMESPACE) == 3
