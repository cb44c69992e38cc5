"""What an SQL statement does to its transaction, judged by its text. A function that a SELECT calls is not seen."""

import enum
import functools
import re
from typing import Final

import attrs


class Control(enum.Enum):
    """The statements that control a transaction."""

    BEGIN = enum.auto()
    COMMIT = enum.auto()
    ROLLBACK = enum.auto()
    SAVEPOINT = enum.auto()
    RELEASE = enum.auto()
    ROLLBACK_TO = enum.auto()
    SET_TRANSACTION = enum.auto()


@attrs.frozen
class Statement:
    """The possible effects of a statement, or of several that are sent as one."""

    writes: bool = False
    locks: bool = False
    control: Control | None = None
    savepoint: str = ""

    @property
    def ends_transaction(self) -> bool:
        """Whether it is a commit or a full rollback."""
        return self.control is Control.COMMIT or self.control is Control.ROLLBACK


READ: Final = Statement()
WRITE: Final = Statement(writes=True, locks=True)

_REMEMBERED_LENGTH: Final = 4096
_FIRST_WORD: Final = re.compile(r"(?:[\s(]|--[^\n]*+|/\*(?:(?!/\*).)*?\*/)*+(\w+)", re.DOTALL)
"""It does not match after a nested comment, whose end depends on the database."""
_READS: Final = frozenset(
    {"CLOSE", "DECLARE", "FETCH", "LOCK", "PRAGMA", "RESET", "SELECT", "SET", "SHOW", "TABLE", "USE", "VALUES"}
)
_MAY_CONTAIN_WRITES: Final = frozenset({"DESC", "DESCRIBE", "EXPLAIN", "WITH"})
_WRITE: Final = re.compile(r"\b(?:INSERT|(?<!FOR )(?<!NO KEY )UPDATE|DELETE|MERGE|TRUNCATE|CALL)\b")
_LOCK: Final = re.compile(
    r"FOR\s+(?:NO\s+)?(?:KEY\s+)?(?:UPDATE|SHARE)\b|\bLOCK\s|ADVISORY_|GET_LOCK|\b(?:UPD|X|HOLD)LOCK\b"
    r"|BEGIN\s+(?:IMMEDIATE|EXCLUSIVE)"
)
_NOISE: Final = r"(?:\s+(?:WORK|TRANSACTION))?"
_NAME: Final = r"\s+[\"`\[]?(?P<name>[^\s\"`\];]+)[\"`\]]?"
_CHAIN: Final = r"(?:\s+AND(?:\s+NO)?\s+CHAIN)?"
_MODES: Final = r"(?:\s+(?:ISOLATION|READ|WITH|NOT|DEFERRABLE|DEFERRED|IMMEDIATE|EXCLUSIVE)\b[^;]*)?"
_CONTROLS: Final = {
    control: re.compile(pattern + r"(?:\s|--[^\n]*+|/\*.*?\*/)*+(?:;\s*|\Z)", re.DOTALL)
    for control, pattern in {
        Control.BEGIN: rf"(?:BEGIN{_NOISE}|START\s+TRANSACTION){_MODES}",
        Control.COMMIT: rf"(?:COMMIT|END){_NOISE}{_CHAIN}",
        Control.ROLLBACK: rf"(?:ROLLBACK|ABORT){_NOISE}{_CHAIN}",
        Control.SAVEPOINT: rf"(?:SAVEPOINT|SAVE\s+TRANSACTION){_NAME}",
        Control.RELEASE: rf"RELEASE(?:\s+SAVEPOINT)?{_NAME}",
        Control.ROLLBACK_TO: rf"ROLLBACK(?:{_NOISE}\s+TO(?:\s+SAVEPOINT)?|\s+TRANSACTION){_NAME}",
        Control.SET_TRANSACTION: r"SET\s+TRANSACTION\b[^;]*",
    }.items()
}


def classify(text: object) -> Statement:
    """Return what a statement may do. An unknown one may write."""
    if isinstance(text, bytes):
        text = text.decode(errors="replace")
    if not isinstance(text, str):
        return WRITE
    return _remembered(text) if len(text) <= _REMEMBERED_LENGTH else _classify(text)


def _classify(given: str) -> Statement:
    first_word = _FIRST_WORD.match(given)
    if first_word is None:
        return WRITE
    word = first_word[1].upper()
    text = given[first_word.start(1) :].rstrip("; \t\r\n").upper()
    control, savepoint = _control_of(text)
    _, _, later_statements = text.partition(";")
    if word in _MAY_CONTAIN_WRITES:
        writes = _WRITE.search(text) is not None
    else:
        is_known = word in _READS or control is not None
        writes = not is_known or _WRITE.search(later_statements) is not None
    if later_statements:
        last_statement = text.rpartition(";")[2].lstrip()
        last, _ = _control_of(last_statement)
        ends_a_block = last_statement == "END" and control is not Control.BEGIN  # as in a trigger
        if last in (Control.COMMIT, Control.ROLLBACK) and not ends_a_block:
            control = last
    return Statement(writes, writes or _locks(text), control, savepoint)


_remembered: Final = functools.lru_cache(maxsize=512)(_classify)


def _locks(text: str) -> bool:
    may_lock = any(word in text for word in ("UPDATE", "SHARE", "LOCK", "BEGIN"))  # far cheaper than the search
    return may_lock and _LOCK.search(text) is not None


def _control_of(text: str) -> tuple[Control | None, str]:
    for control, pattern in _CONTROLS.items():
        if match := pattern.match(text):
            return control, match.groupdict().get("name", "").lower()
    return None, ""
