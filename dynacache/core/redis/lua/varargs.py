"""Finds the functions that Lua 5.1 cannot call safely (CVE-2014-5461).

When a function that uses ``...`` gets fewer arguments than it names, Lua pushes the missing ones without making room
for them. Its stack has spare room for three. The functions are read from the compiler's output, in the native layout.
"""

import struct
from collections.abc import Iterator
from typing import Final

PARAMETERS_LIMIT: Final = 3
_HEADER_BYTES: Final = 12
_IS_VARARG: Final = 2
_NEEDS_ARG: Final = 4
"""A function that never uses ``...`` gets a table ``arg`` instead, and Lua makes room before it builds that."""
_STRING_TYPE: Final = 4
_CONSTANT_BYTES: Final = {0: 0, 1: 1, 3: 8}
"""The sizes of nil, a boolean and a number, by their type codes."""
_WORD_BYTES: Final = 4

# The `struct` formats of the C types in a dump.
_BYTE: Final = "B"
_INT: Final = "i"
_SIZE_T: Final = "N"


class _Reader:
    """A cursor in dumped bytecode."""

    def __init__(self, code: bytes) -> None:
        self._code = code
        self._offset = _HEADER_BYTES

    def unsafe_lines(self) -> Iterator[int]:
        """Read one function and those nested in it, and yield the first line of each unsafe one."""
        self._skip_string()  # the source's name
        first_line = self._read(_INT)
        self._read(_INT)  # the last line
        self._read(_BYTE)  # the number of upvalues
        parameter_count = self._read(_BYTE)
        vararg_flags = self._read(_BYTE)
        self._read(_BYTE)  # the stack size
        uses_varargs = vararg_flags & _IS_VARARG and not vararg_flags & _NEEDS_ARG
        if uses_varargs and parameter_count > PARAMETERS_LIMIT:
            yield first_line
        self._skip_words()  # instructions
        self._skip_constants()
        for _function in range(self._read(_INT)):
            yield from self.unsafe_lines()
        self._skip_debug_information()

    def _read(self, layout: str) -> int:
        (number,) = struct.unpack_from(layout, self._code, self._offset)
        self._offset += struct.calcsize(layout)
        return int(number)

    def _skip_string(self) -> None:
        length = self._read(_SIZE_T)
        self._offset += length

    def _skip_words(self) -> None:
        count = self._read(_INT)
        self._offset += count * _WORD_BYTES

    def _skip_constants(self) -> None:
        for _constant in range(self._read(_INT)):
            type_code = self._read(_BYTE)
            if type_code == _STRING_TYPE:
                self._skip_string()
            else:
                self._offset += _CONSTANT_BYTES[type_code]

    def _skip_debug_information(self) -> None:
        self._skip_words()  # line numbers
        for _local in range(self._read(_INT)):
            self._skip_string()
            self._offset += 2 * _WORD_BYTES  # the start and end of its scope
        for _upvalue in range(self._read(_INT)):
            self._skip_string()


def unsafe_line(code: bytes) -> int | None:
    """Return the line of the first unsafe function in the result of ``string.dump``."""
    return next(_Reader(code).unsafe_lines(), None)
