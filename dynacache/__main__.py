"""``python -m dynacache``, with which the demo and the tests start nodes even if no script is installed."""

import sys

from dynacache.cli import main

__all__: list[str] = []

if __name__ == "__main__":
    sys.exit(main())
