"""Poll a background operation for ``--wait``. Progress goes to standard error, which keeps JSON output intact."""

import sys
from collections.abc import Callable
from time import monotonic, sleep

from dynacache.errors import DynacacheError, UnavailableError

__all__ = ["OUTAGE_LIMIT_S", "POLL_INTERVAL_S", "wait_for"]

POLL_INTERVAL_S = 0.5
OUTAGE_LIMIT_S = 30.0
"""How long polls may keep failing. A node that restarts is back sooner."""


def wait_for(poll: Callable[[], tuple[bool, str]], on_abort: str) -> None:
    """Call `poll`, which returns (done, progress), until it is done. `on_abort` is shown if the wait is cut short."""
    last_progress = ""
    outage_s = 0.0
    try:
        while True:
            started_s = monotonic()
            try:
                done, progress = poll()
            except (DynacacheError, OSError) as error:
                if isinstance(error, DynacacheError) and error.fault == "caller":
                    raise
                if outage_s >= OUTAGE_LIMIT_S:
                    raise UnavailableError(f"no response for {OUTAGE_LIMIT_S:g} s ({error}); {on_abort}") from error
                outage_s += POLL_INTERVAL_S + monotonic() - started_s
            else:
                outage_s = 0.0
                if progress != last_progress:
                    last_progress = progress
                    print(progress, file=sys.stderr, flush=True)
                if done:
                    return
            sleep(POLL_INTERVAL_S)
    except KeyboardInterrupt:
        print(on_abort, file=sys.stderr)
        raise
