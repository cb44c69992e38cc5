"""``python -m dynacache``, with which the demo and the tests start nodes even if no script is installed."""

import sys

from dynacache.cli import main

if __name__ == "__main__":
    sys.exit(main())
