"""Keys and tags from templates such as ``"user:{user_id}"``.

A field shows a string, a number or a date as its text, and anything else as its description. In a key, a string is put
in quotes if it could be taken for one of the others, as "None" could.

An enum member appears as its value. A field that contains the separator after it is percent-encoded. The end of a key
or tag that is too long is replaced by a hash.
"""

import contextlib
import enum
import inspect
import re
import string
from collections.abc import Mapping
from typing import Any, Final

from dynacache.caching.annotations import alternatives, evaluated, signature_of
from dynacache.caching.keys.descriptions import PRINTABLE, describe, zone_of
from dynacache.errors import InvalidRequest

_QUOTED: Final = r"""(?:'(?:[^'\\]|\\.)*+'|"(?:[^"\\]|\\.)*+")"""
_CLASS: Final = r"\w++(?:\.(?:\w++|<locals>))++"
_TOKEN: Final = rf"(?:b?{_QUOTED}|{_CLASS}|,[A-Za-z][\w/+-]*+(?=\))|None|True|False|inf|nan|[-+\de.,:(){{}}<>\[\]])"
_DESCRIPTION: Final = rf"None|True|False|b{_QUOTED}|(?=(?:{_CLASS})?[(\[{{<]){_TOKEN}++(?<=[)\]}}>])"
_LIKE_DESCRIPTION: Final = re.compile(_DESCRIPTION)
_LIKE_EITHER: Final = re.compile(rf"{_DESCRIPTION}|(?=.*\d)[-+\d.:a-fE ]++")
_WORDS: Final = ("None", "True", "False")
_NUMERIC: Final = frozenset({"int", "float", "Decimal", "UUID", "date", "datetime", "time"})


class Template(string.Formatter):
    """A format string over a function's parameters. ``name`` is "key" or "tags"."""

    def __init__(self, text: object, function: Any, name: str) -> None:
        parameters = signature_of(function).parameters
        try:
            if not isinstance(text, str):
                raise ValueError("not a string")
            self.parts = list(self.parse(text))
        except ValueError as error:
            raise InvalidRequest(f"{name}: got {text!r:.80}, expected a template like 'user:{{id}}'") from error
        fields = [(index, field) for index, (_, field, _, _) in enumerate(self.parts) if field is not None]
        self.names = [re.split(r"[.\[]", field)[0] for _, field in fields]
        """The parameter of each field."""
        for (_, field), parameter in zip(fields, self.names, strict=True):
            if parameter not in parameters:
                known = ", ".join(parameters) or "none"
                raise InvalidRequest(f"{name}: {{{field}}} is not one of the function's parameters ({known})")
        self.described = [field for index, field in fields if field in parameters and not self.parts[index][3]]
        """The parameters that are shown whole."""
        self.lookalikes = {at: _lookalikes(parameters.get(field), function) for at, field in fields if name == "key"}
        self.separators = {index: self.parts[index + 1][0][:1] for index, _ in fields[:-1] if name == "key"}
        """What follows each field but the last. It is escaped within the field, or two calls could share a key."""
        if "" in self.separators.values():
            raise InvalidRequest(f"key: got {text!r:.80}, expected a separator such as ':' between its fields")

    @property
    def literals(self) -> list[str]:
        """The text before, between and after the fields."""
        literals = [""]
        for literal, field, _, _ in self.parts:
            literals[-1] += literal
            if field is not None:
                literals.append("")
        return literals

    def render(self, arguments: Mapping[str, Any], *, names_enums: bool = False) -> str:
        """Return the text for a call's arguments. An enum member appears as its value, unless it ``names_enums``."""
        text = ""
        for index, (literal, field, specification, conversion) in enumerate(self.parts):
            text += literal
            if field is None:
                continue
            value = arguments[field] if field in arguments else self.get_field(field, (), arguments)[0]
            lookalikes = None if conversion or specification else self.lookalikes.get(index)
            if lookalikes and (type(value) is int or (type(value) is str and value.isalpha() and value not in _WORDS)):
                part = str(value)  # a short cut for the usual field
            elif not isinstance(value, enum.Enum):
                part = self._text(value, index, lookalikes)
            elif names_enums:
                part = format(self.convert_field(value, conversion), specification or "")
            else:
                part = self._text(value.value, index, lookalikes)
            if (separator := self.separators.get(index)) and (separator in part or "%" in part):
                part = "".join([f"%{ord(each):02X}" if each in (separator, "%") else each for each in part])
            text += part
        return text

    def with_enum_names(self, arguments: Mapping[str, Any]) -> list[str]:
        """Return the text with enum members as an f-string shows them, such as ``Status.PAID``, if it can."""
        try:
            text = self.render(arguments, names_enums=True)
        except (TypeError, ValueError):  # the format fits only the member's value
            return []
        return [text] if text else []

    def _text(self, value: Any, index: int, lookalikes: re.Pattern[str] | None) -> str:
        _, _, specification, conversion = self.parts[index]
        if not conversion and not isinstance(value, PRINTABLE):
            return describe(value)
        if lookalikes is None:
            return format(self.convert_field(value, conversion), specification or "")
        if not isinstance(value, str):
            return f"{value}[{zone}]" if (zone := zone_of(value)) else format(value)
        text = str.__str__(value)  # a subclass may print less
        quotes = len(text) - len(text.lstrip("'"))  # one that is in quotes already gets another pair
        is_ambiguous = text.endswith("'" * quotes) and lookalikes.fullmatch(text, quotes, len(text) - quotes)
        return f"'{text}'" if is_ambiguous else text


def _lookalikes(parameter: inspect.Parameter | None, function: Any) -> re.Pattern[str]:
    """Return the strings to quote. 7 and "7" are taken for the same ID, unless the annotation allows both."""
    annotation = parameter and parameter.annotation
    with contextlib.suppress(Exception):  # if it names something undefined, its text must do
        annotation = alternatives(evaluated(annotation, function))
    words = set(re.findall(r"\w+", str(annotation)))
    return _LIKE_EITHER if "str" in words and words & _NUMERIC else _LIKE_DESCRIPTION
