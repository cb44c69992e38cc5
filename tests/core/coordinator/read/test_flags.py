from dynacache.core.coordinator.read import flags
from dynacache.core.coordinator.request.parse import _KNOWN_FLAGS


def test_each_internal_flag_has_a_bit_that_nothing_else_uses():
    own = [value for name, value in vars(flags).items() if name.startswith("FLAG_")]
    assert {value.bit_count() for value in own} == {1}
    assert len(set(own)) == len(own)
    assert not sum(own) & _KNOWN_FLAGS
