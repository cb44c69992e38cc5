"""`python -m tests.sim.ring_model`: check the rules of ring changes in a small model."""

import cyclopts

from sim.cli import run_command
from tests.sim.ring_model.command import model

if __name__ == "__main__":
    run_command(cyclopts.App(name="python -m tests.sim.ring_model", default_command=model, version_flags=[]))
