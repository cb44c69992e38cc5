"""What a command's handler returns: a reply, an `Ask`, or a script.

An `Ask` is one round of native requests. The commands of a pipeline that are Asks run together, and the node keeps
their order on each key. A *script* is a generator that yields Asks and is sent their results. It starts when every
earlier command has been answered, and later commands wait for it. Other connections do not.
"""

from collections.abc import Callable, Generator, Sequence
from dataclasses import dataclass
from types import GeneratorType
from typing import Any, TypeVar

from dynacache.errors import DynacacheError, LevelNotAvailable, WrongType, error_from_code
from dynacache.events import Message
from dynacache.gateway.resp.replies import CommandError, translated
from dynacache.wire.messages import ERROR

T = TypeVar("T")

Request = list[Any]
"""A native request whose id is not set yet."""
Script = Generator["Ask | Sleep", Any, T]
Plan = Any
"""A reply, an `Ask` or a `Script`."""


@dataclass(eq=False, slots=True)
class Ask:
    """Native requests, and the function that makes the reply from theirs."""

    requests: list[Request]
    finish: Callable[..., Any]
    """Called with one native reply per request."""
    fallback: Callable[[], Script[Any]] | None = None
    """Runs instead if the stored type or the namespace lacks the native operation, such as ``APPEND`` on a counter."""
    takes_errors: bool = False
    """``finish`` is also called if a request failed."""

    def outcome(self, replies: Sequence[Message]) -> Any:
        """Return the reply, which may be a `CommandError`."""
        try:
            if not self.takes_errors:
                errors = [error_from_code(reply[2], reply[3]) for reply in replies if reply[0] == ERROR]
                if errors:
                    return translated(next((error for error in errors if not error.definite), errors[0]))
            return self.finish(*replies)
        except CommandError as error:
            return error
        except DynacacheError as error:
            return translated(error)

    def needs_fallback(self, outcome: Any) -> bool:
        """Return whether an outcome calls for the fallback."""
        if self.fallback is None or type(outcome) is not CommandError:
            return False
        return isinstance(outcome.cause, WrongType | LevelNotAvailable)

    def then(self, convert: Callable[[Any], Any]) -> "Ask":
        """Return an Ask whose reply is this one's, converted."""
        finish, fallback = self.finish, self.fallback

        def script() -> Script[Any]:
            assert fallback is not None
            return convert((yield from fallback()))

        return Ask(self.requests, lambda *replies: convert(finish(*replies)), fallback and script, self.takes_errors)


@dataclass(frozen=True, slots=True)
class Sleep:
    """Pauses a script for this long, or until its connection is woken."""

    seconds: float
    is_blocking: bool = False
    """The script waits for other clients, and is abandoned if its own disconnects."""


def each(asks: Sequence[Ask]) -> Ask:
    """Combine Asks into one round. Its reply is the list of their outcomes, errors included."""

    def finish(*replies: Message) -> list[Any]:
        outcomes, at = [], 0
        for ask in asks:
            outcomes.append(ask.outcome(replies[at : at + len(ask.requests)]))
            at += len(ask.requests)
        return outcomes

    return Ask([request for ask in asks for request in ask.requests], finish, takes_errors=True)


def gather(asks: Sequence[Ask]) -> Ask:
    """Like `each`, but fail if one of them fails."""
    return Ask((combined := each(asks)).requests, lambda *replies: _raising(combined.finish(*replies)))


def or_none(outcome: Any) -> Any:
    """Return one of the outcomes of `each`: None if the key has another type. Raises any other error."""
    if type(outcome) is not CommandError:
        return outcome
    if isinstance(outcome.cause, WrongType):
        return None
    raise outcome


def run(plan: Plan) -> Script[Any]:
    """Carry out another command's plan inside a script."""
    if type(plan) is Ask:
        try:
            return (yield plan)
        except CommandError as error:
            if plan.fallback is None or not plan.needs_fallback(error):
                raise
        plan = plan.fallback()
    if type(plan) is GeneratorType:
        return (yield from plan)
    return plan


def _raising(outcomes: list[Any]) -> list[Any]:
    for outcome in outcomes:
        if type(outcome) is CommandError:
            raise outcome
    return outcomes


def converted(plan: "Ask | Script[Any]", convert: Callable[[Any], Any]) -> Plan:
    """Return a plan whose reply is another one's, converted."""

    def script() -> Script[Any]:
        return convert((yield from run(plan)))

    return plan.then(convert) if isinstance(plan, Ask) else script()
