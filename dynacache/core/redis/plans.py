"""What a command's handler returns: a reply, an `Ask`, or `Steps`.

An `Ask` is one round of native requests. The commands of a pipeline that are Asks run together, and the node keeps
their order on each key. `Steps` is a generator that yields Asks and is sent their results. It starts when every
earlier command has been answered, and later commands wait for it. `execution` decides where it runs.
"""

import math
from collections.abc import Callable, Generator, Sequence
from typing import Any, Final, Protocol, TypeVar

import attrs

from dynacache.common.wire.messages import DONE, ERROR
from dynacache.common.wire.requests import RESULT_AT, only_reads
from dynacache.core.events import Message
from dynacache.core.redis.replies import CommandError, Encoded, Rows, encoded_slices, translated, uncertain
from dynacache.core.runtime.costs import VALUE_COPIES
from dynacache.errors import DynacacheError, LevelNotAvailable, TransactionTooLarge, WrongType, error_from_code

T = TypeVar("T")
Step_co = TypeVar("Step_co", covariant=True)

_SLICES_PER_TURN: Final = 4

Request = list[Any]
"""A native request whose id is not set yet."""
Steps = Generator["Ask | Sleep | Cost", Any, T]
Plan = Any
"""A reply, an `Ask`, `Steps` or a `Deferred`."""


@attrs.define(eq=False)
class Ask:
    """Native requests, and the function that makes the reply from theirs."""

    requests: list[Request]
    finish: Callable[..., Any]
    """Called with one native reply per request."""
    fallback: Callable[[], Steps[Any]] | None = None
    """Runs instead if the stored type or the namespace lacks the native operation, such as ``APPEND`` on a counter.

    It also runs instead of a transaction that is too large for one turn.
    """
    takes_errors: bool = False
    """``finish`` is also called if a request failed."""
    is_read: bool = False
    """Its request is a transaction that only reads, so it may be repeated."""
    is_fallback_rare: bool = False
    """Later commands do not wait for its outcome, so the fallback runs only if none has started."""
    after_failure: "Callable[[CommandError], Steps[Any] | None] | None" = None
    """Given the error of a whole command, it may return steps that answer instead. Later commands do not wait."""

    def outcome(self, replies: Sequence[Message]) -> Any:
        """Return the reply, which may be a `CommandError`."""
        try:
            for reply in replies:
                if reply[0] == ERROR and not self.takes_errors:
                    return self._failure(replies)
            return self.finish(*replies)
        except CommandError as error:
            return error.with_traceback(None)  # which would keep the replies alive in a cycle
        except DynacacheError as error:
            return translated(error.with_traceback(None))

    def _failure(self, replies: Sequence[Message]) -> CommandError:
        """Return the error of the round. It is uncertain if one of the errors is, or another request has written."""
        failed = [reply for reply in replies if reply[0] == ERROR]
        errors = [error_from_code(code, text) for _, _, code, text, *_ in failed]
        uncertain_errors = [error for error in errors if not error.definite]
        failure = translated(uncertain_errors[0] if uncertain_errors else errors[0])
        if any(map(has_written, self.requests, replies)):
            return uncertain(failure)
        return failure

    def needs_fallback(self, outcome: Any) -> bool:
        """Return whether an outcome calls for the fallback."""
        if self.fallback is None or type(outcome) is not CommandError:
            return False
        return isinstance(outcome.cause, WrongType | LevelNotAvailable | TransactionTooLarge)

    def then(self, convert: Callable[[Any], Any]) -> "Ask":
        """Return an Ask whose reply is this one's, converted."""
        finish = self.finish
        fallback = self.fallback

        def steps() -> "Steps[Any]":  # quoted, or it would be evaluated for every command
            assert fallback is not None
            return convert((yield from fallback()))

        return Ask(self.requests, lambda *replies: convert(finish(*replies)), fallback and steps, self.takes_errors)


@attrs.frozen
class Sleep:
    """Pauses a generator for this long, or until its connection is woken."""

    seconds: float
    is_blocking: bool = False
    """The generator waits for other clients, and is abandoned if its own disconnects."""
    after_change_s: float = math.inf
    """It ends at most this long after `Client.note_change`."""


@attrs.define(eq=False)
class Deferred:
    """The reply to a subscription command, which comes later. Only other such commands start before it."""

    finish: Callable[[Any], None] | None = None
    """Takes the reply. The session sets it."""


@attrs.define(eq=False)
class Cost:
    """Announces what a generator is about to do. It may be made to wait, or be refused."""

    size_bytes: int = 0
    """The size of the data that it will hold."""
    items: int = 0
    """The members that it will process, at about a microsecond each."""
    writes: int = 0
    """The members that it will write."""
    built_bytes: int = 0
    """The most memory that it will take, if that is not just a few copies of ``size_bytes``."""

    @property
    def memory_bytes(self) -> int:
        """The working memory to be reserved."""
        return self.built_bytes or VALUE_COPIES * self.size_bytes


class Payer(Protocol[Step_co]):
    """What runs a generator that may pause: its connection, or a sliced transaction."""

    def reserve_memory(self, cost: Cost) -> Generator[Step_co, Any, None]:
        """Wait until there is working memory for a cost. Raises OutOfMemory if there can be none."""

    def count_work(self, items: int) -> Generator[Step_co, Any, None]:
        """Add work to the current slice, and pause if that is full."""


def pay(payer: Payer[T], cost: Cost, limit_bytes: int) -> Generator[T, Any, None]:
    """Wait until a generator may do what it has announced. Raises CommandError if it would hold too much."""
    if cost.size_bytes > limit_bytes:
        raise CommandError(
            f"ERR the command would hold {cost.size_bytes} bytes, and the limit is {limit_bytes}; ask for less at once"
        )
    yield from payer.reserve_memory(cost)
    yield from payer.count_work(cost.items)


def is_steps(plan: Plan) -> bool:
    """Return whether a plan is a generator."""
    return hasattr(plan, "throw")


def has_written(request: Message, reply: Message) -> bool:
    """Return whether a request may have changed its key, given a reply that is not an uncertain error."""
    kind = reply[0]
    was_refused = kind == ERROR or (kind == DONE and not reply[RESULT_AT])
    return not was_refused and not only_reads(request)


def resume(steps: Steps[Any], outcome: Any) -> Any:
    """Give a generator the outcome of its step, and return the next one. Raises StopIteration at its end."""
    if type(outcome) is not CommandError:
        return steps.send(outcome)
    try:
        return steps.throw(outcome)
    finally:  # the frames that it has passed refer to it, and a cycle would keep their data alive
        outcome.__traceback__ = None


def encoded(rows: Rows, protocol: int) -> Steps[Encoded]:
    """Encode a long reply over several turns."""
    data = b""
    for count, data in enumerate(encoded_slices(rows, protocol), 1):
        is_last = bool(data)
        if not is_last and count % _SLICES_PER_TURN == 0:
            yield Sleep(0)
    return Encoded(data)


def each(asks: Sequence[Ask]) -> Ask:
    """Combine Asks into one round. Its reply is the list of their outcomes, errors included."""

    def finish(*replies: Message) -> list[Any]:
        outcomes = []
        at = 0
        for ask in asks:
            outcomes.append(ask.outcome(replies[at : at + len(ask.requests)]))
            at += len(ask.requests)
        return outcomes

    return Ask([request for ask in asks for request in ask.requests], finish, takes_errors=True)


def gather(asks: Sequence[Ask]) -> Ask:
    """Like `each`, but fail if one of them fails."""
    combined = each(asks)
    return Ask(combined.requests, lambda *replies: _raising(combined.finish(*replies)))


def or_none(outcome: Any) -> Any:
    """Return one of the outcomes of `each`: None if the key has another type. Raises any other error."""
    if type(outcome) is not CommandError:
        return outcome
    if isinstance(outcome.cause, WrongType):
        return None
    raise outcome


def run(plan: Plan) -> Steps[Any]:
    """Carry out another command's plan inside a generator."""
    if type(plan) is Ask:
        try:
            return (yield plan)
        except CommandError as error:
            if plan.fallback is None or not plan.needs_fallback(error):
                raise
        plan = plan.fallback()
    if is_steps(plan):
        return (yield from plan)
    return plan


def _raising(outcomes: list[Any]) -> list[Any]:
    for outcome in outcomes:
        if type(outcome) is CommandError:
            raise outcome
    return outcomes


def converted(plan: "Ask | Steps[Any]", convert: Callable[[Any], Any]) -> Plan:
    """Return a plan whose reply is another one's, converted."""

    def steps() -> Steps[Any]:
        return convert((yield from run(plan)))

    return plan.then(convert) if isinstance(plan, Ask) else steps()
