"""What the commands that restore and import have in common: their namespace option, and their result."""

import contextlib
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

from dynacache.cli.backup.loader import REFUSED, Loader
from dynacache.cli.output import Result, format_key, plural
from dynacache.common.namespaces.names import check_name
from dynacache.core.backup.restoring import DELETED, EXPIRED, INVALIDATED, KEPT, RESTORED, UNSURE
from dynacache.errors import DynacacheError

SKIPPED: Final = {
    KEPT: "already in the cluster",
    EXPIRED: "expired",
    DELETED: "deleted since the backup",
    INVALIDATED: "invalidated since the backup",
    UNSURE: "possibly changed or deleted since the backup",
    REFUSED: "refused by the cluster",
}


def parse_namespace(text: str) -> str:
    """Return the namespace of an option, in which a dot stands for the default one."""
    return "" if text == "." else check_name(text)


def skip_notes(outcomes: Mapping[str, int]) -> list[str]:
    """Return a line for each reason for which keys were not written."""
    return [f"skipped {outcomes[reason]}: {text}" for reason, text in SKIPPED.items() if outcomes[reason]]


def load_result(
    loader: Loader, record: dict[str, Any], text: str, notes: list[str], warnings: list[str], failures: list[str]
) -> Result:
    """Return the result of a restore or import. It has failed if keys were refused or did not fit."""
    with counted_on_failure(loader):
        evicted, lost = loader.survival.losses()
    failures += refusal_lines(loader)
    if evicted:
        counts = ", ".join(f"{count} on {node}" for node, count in evicted.items())
        warnings.append(f"entries evicted meanwhile for lack of memory: {counts}")
    if lost:
        failures.append(
            f"the data does not fit: about {plural(lost, 'key')} of it had been evicted by the end; raise --memory or"
            " the namespace's memory share, or add nodes, and run the command again"
        )
    record |= {"evicted_entries": sum(evicted.values()), "evicted_keys": lost, "warnings": warnings}
    return Result(
        record, text, notes=tuple(notes), error=error_lines(warnings, failures), exit_code=int(bool(failures))
    )


def refusal_lines(loader: Loader) -> list[str]:
    """Return why the first few keys were refused."""
    return [f"{item.namespace or '.'}: {format_key(item.key[:60])}: {reason}" for item, reason in loader.refusals]


def error_lines(warnings: Iterable[str], failures: Iterable[str] = ()) -> str:
    """Return the text for standard error."""
    return "\n".join([*(f"warning: {each}" for each in warnings), *failures])


@contextlib.contextmanager
def counted_on_failure(loader: Loader) -> Iterator[None]:
    """Add to an error how many keys have been written."""
    try:
        yield
    except DynacacheError as error:
        done = plural(loader.outcomes[RESTORED], "key")
        raise type(error)(f"stopped after writing {done}; it is safe to run the command again: {error}") from error
