"""`python -m tests.sim.planted`: check that the checkers catch the planted bugs."""

import cyclopts

from sim.cli import run_command
from tests.sim.planted.command import planted

if __name__ == "__main__":
    run_command(cyclopts.App(name="python -m tests.sim.planted", default_command=planted, version_flags=[]))
