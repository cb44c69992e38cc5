"""Runs a function with its output in a pseudo-terminal."""

import contextlib
import os
import pty
import re
import termios
from concurrent.futures import ThreadPoolExecutor


def in_terminal(run, width=80):
    """Return what was written to standard output and standard error, without styles."""
    ours, theirs = pty.openpty()
    termios.tcsetwinsize(theirs, (50, width))

    def read():
        shown = b""
        with contextlib.suppress(OSError):  # Linux reports the end as an error
            while data := os.read(ours, 4096):
                shown += data
        os.close(ours)
        return re.sub(r"\x1b\[[0-9;?]*[a-zA-Z]", "", shown.decode()).replace("\r\n", "\n")

    with ThreadPoolExecutor(1) as pool:
        reading = pool.submit(read)
        with (
            open(theirs, "w", encoding="utf-8") as terminal,
            contextlib.redirect_stdout(terminal),
            contextlib.redirect_stderr(terminal),
        ):
            run()
        return reading.result()
