"""The form of a row, and how it becomes a call."""

import inspect
import re
import shlex
from collections.abc import Callable
from functools import partial

import attrs

from dynacache.errors import DynacacheError
from tests.measure.costs.servers import Refused

_INPUT = re.compile(r"\$(\w+)")


@attrs.frozen
class Case:
    """Redis commands, and optionally another way to do the same on dynacache.

    Commands are separated by `` ; ``. ``$name`` is one of ``inputs.INPUTS``, and a list becomes several words.
    """

    commands: str
    is_flat: bool
    """Redis needs O(1) or O(log n), and its reply is short."""
    before: str = ""
    after: str = ""
    """Untimed commands around each call, which keep the inputs as they are."""
    beside: str = ""
    """An input that must exist, although no command names it."""
    python: Callable | None = None
    """Its parameters name its inputs. ``cache`` is the client."""
    http: Callable | None = None
    """Likewise, with the input ``request``."""
    group: str = ""

    @property
    def title(self):
        how = "python " if self.python else "http " if self.http else ""
        methods = f" ({' '.join(self.python.__code__.co_names)})" if self.python else ""
        return f"{self.group}: {how}{self.commands}{f' beside {self.beside}' if self.beside else ''}{methods}"

    @property
    def input_names(self):
        other = self.python or self.http
        parameters = inspect.signature(other).parameters if other else ()
        return {*_INPUT.findall(f"{self.before} {self.commands} {self.after}"), *parameters, *self.beside.split()}

    def call(self, inputs, number):
        """Return one call with its arguments ready. Calls with different numbers use different members."""
        for name in self.beside.split():
            inputs.get(name, number)
        other = self.python or self.http
        if other is None or inputs.servers.cache is None:
            return partial(inputs.servers.run, commands_of(self.commands, inputs, number))
        arguments = [inputs.get(name, number) for name in inspect.signature(other).parameters]
        return partial(_refusing, other, arguments)


def _refusing(function, arguments):
    try:
        function(*arguments)
    except DynacacheError as error:
        raise Refused(repr(error)) from error


def templates_of(text):
    """Return the words of each command, with their inputs still named."""
    return [shlex.split(command) for command in text.split(" ; ") if command]


def commands_of(text, inputs, number):
    return [[word for each in words for word in _expanded(each, inputs, number)] for words in templates_of(text)]


def _expanded(word, inputs, number):
    if whole := _INPUT.fullmatch(word):
        value = inputs.get(whole[1], number)
        return value if type(value) is list else [value]
    return [_INPUT.sub(lambda found: str(inputs.get(found[1], number)), word)]


def _row(commands, *python, is_flat, http=None, only_python=False, **options):
    """Return a case for the commands, one for each Python call, and one for HTTP."""
    case = Case(commands, is_flat, **options)
    cases = [] if only_python else [case]
    cases += [attrs.evolve(case, python=each) for each in python]
    return [*cases, attrs.evolve(case, http=http)] if http else cases


flat = partial(_row, is_flat=True)
linear = partial(_row, is_flat=False)


def group(name, *rows):
    """Return the cases of rows that share their inputs."""
    return [attrs.evolve(case, group=name) for row in rows for case in row]
