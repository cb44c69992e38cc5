"""The section `memory`: ranges, and nothing in force by default."""

import attrs
import pytest

from dynacache.common.wire.messages import VALUE_LIMIT_BYTES
from dynacache.config.memory import MemoryConfig
from dynacache.errors import InvalidOption


def test_no_limit_by_default() -> None:
    assert MemoryConfig().limit_bytes == 0


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("limit_bytes", -1),
        ("hints_share", 0.0),
        ("buffers_share", 0.51),
        ("floor_share", -0.1),
        ("value_share", 0.6),
        ("aim_share", 1.0),
        ("aim_share", 0.4),
        ("interval_s", 0.0),
        ("interval_s", 11.0),
    ],
)
def test_what_is_out_of_range_is_named(name: str, value: float) -> None:
    with pytest.raises(InvalidOption, match=rf"memory\.{name}: got {value}, expected"):
        MemoryConfig(**{name: value})  # type: ignore[arg-type]


def test_every_field_has_a_range_or_is_checked() -> None:
    assert {field.name for field in attrs.fields(MemoryConfig)} == {
        "limit_bytes",
        "hints_share",
        "buffers_share",
        "floor_share",
        "aim_share",
        "interval_s",
        "value_share",
        "strong_share",
    }


@pytest.mark.parametrize(("limit_mib", "value_mib"), [(0, 16), (32, 2), (96, 3), (512, 16), (4096, 16)])
def test_the_value_limit_follows_the_memory_limit(limit_mib: int, value_mib: int) -> None:
    assert MemoryConfig(limit_bytes=limit_mib << 20).value_limit_bytes == value_mib << 20 <= VALUE_LIMIT_BYTES
