"""Compile the modules of a checkout whose source has changed. A compile error fails, and a missing compiler warns."""

import argparse
import os
import sys

from dynacache.common.extensions.building import build
from dynacache.common.extensions.compiler import NoCompiler, sanitizer_environment
from dynacache.common.extensions.loading import BuildError, Mode, requested_mode


def main() -> None:
    """Build, and run the command of ``--sanitized``."""
    parser = argparse.ArgumentParser(prog="python -m dynacache.common.extensions", description=__doc__)
    parser.add_argument("--force", action="store_true", help="compile unchanged modules too")
    parser.add_argument("--sanitized", nargs=argparse.REMAINDER, help="build with AddressSanitizer, and run a command")
    arguments = parser.parse_args()
    command = arguments.sanitized
    sanitized = command is not None
    try:
        mode = Mode.SANITIZED if sanitized else requested_mode()
        if mode is Mode.OFF:
            return
        build(sanitized=mode is Mode.SANITIZED, force=arguments.force)
        if command:
            os.execvpe(command[0], command, os.environ | sanitizer_environment())
    except NoCompiler as error:
        if mode is not Mode.OPTIONAL:
            sys.exit(str(error))
        sys.stderr.write(f"dynacache will run as pure Python: {error}\n")
    except (BuildError, OSError) as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
