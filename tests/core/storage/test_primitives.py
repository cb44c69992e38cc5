"""The C form of each byte primitive agrees with its Python form."""

import inspect
import mmap
import struct
from random import Random

import pytest

from tests.fuzz.primitives import ARGUMENTS, IN_C, IN_PYTHON, check


@pytest.mark.parametrize("module", [IN_C, IN_PYTHON], ids=["C", "Python"])
def test_every_primitive_is_compared(module):
    functions = inspect.getmembers(module, inspect.isroutine)
    assert {name for name, _ in functions if not name.startswith("_")} == ARGUMENTS.keys()


@pytest.mark.parametrize("name", ARGUMENTS)
def test_both_forms_agree(name):
    random = Random(name)
    assert sum(check(name, random) for _ in range(500)) > 100


@pytest.mark.parametrize("module", [IN_C, IN_PYTHON], ids=["C", "Python"])
def test_memory_that_is_closed_or_read_only_is_refused(module):
    with mmap.mmap(-1, 16) as closed:
        assert module.read_header(closed, 7) == (0, 0, 0, 0)
    with pytest.raises(ValueError, match="closed"):
        module.read_header(closed, 0)
    with pytest.raises((TypeError, BufferError)):
        module.write_header(bytes(16), 0, 1, 1, 1, 1)
    with pytest.raises(TypeError):
        module.read_expiry(None)


def test_c_reads_nothing_before_a_buffer():
    with pytest.raises(struct.error):
        IN_C.read_header(bytes(16), -1)
    with pytest.raises(struct.error):
        IN_C.find_slot(bytes(24), 0, -12)
