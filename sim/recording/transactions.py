"""What clients saw of the workloads of transactions, scripts and moves. Times are seconds on one clock."""

from collections.abc import Sequence
from typing import Any

import attrs


@attrs.frozen
class Step:
    """One call that succeeded or has an unknown outcome. Calls that failed definitely are left out."""

    group: int
    action: str
    """transfer, audit, increment or push."""
    number: int
    call_s: float
    returned_s: float
    result: Any = None
    """None if the outcome is unknown. A transfer has ``a``, ``b`` and the length of ``log``, and an audit all keys."""
    level: int = 0
    """The lowest level that it can have had, or 0 for the run's."""


@attrs.frozen
class ScriptCall:
    """One call of ``workload.scripts``."""

    burst: int
    action: str
    """set, audit, or how a job chooses its key."""
    number: int
    result: tuple[int, ...] = ()
    """A job's count, or the numbers that an audit found."""
    error: str = ""
    is_refused: bool = False
    """The error says that nothing has changed."""


@attrs.frozen
class MoveCall:
    """One command of ``workload.move_races``."""

    race: int
    action: str
    """fill, move, overwrite or audit."""
    name: str
    """The key that it writes to, or that an audit reads."""
    count: int = 0
    """1 if a move has won, or how often an audit has found the data."""
    error: str = ""


@attrs.frozen
class SharedCall:
    """One operation of ``workload.shared_keys``."""

    topic: str
    role: str
    commands: Sequence[Sequence[str]]
    replies: Sequence[Any]
    """One for each command. That of a rename without a source is None."""
    error: str = ""
    node: str = ""
    call_s: float = 0.0
