"""Prints where the Python bytecodes of common operations are spent: `python -m tests.measure.calls`."""

import sys
from collections import Counter

from dynacache.cli.bench.application_calls import Data, our_calls
from tests.server.lockstep import lockstep, prepare

PARTS = {
    "turns": ("server", "wire", "node", "events", "observability", "entropy"),
    "coordination": ("coordinator", "runtime", "cluster", "placement", "metadata", "namespaces"),
}


def bytecodes(cluster, operation) -> Counter[str]:
    counts, on_node = Counter[str](), False

    def switch(is_node: bool) -> None:
        nonlocal on_node
        on_node = is_node

    def enter(frame, *_):
        module = frame.f_globals.get("__name__", "")
        if module in (__name__, lockstep.__module__) or frame.f_code.co_name == "poll":
            return None
        package = module.removeprefix("dynacache.").removeprefix("common.").removeprefix("core.").split(".")[0]
        part = next((name for name, each in PARTS.items() if package in each), "data") if on_node else "client"
        frame.f_trace_opcodes = True

        def count(_, event, __):
            counts[part] += event == "opcode"
            return count

        return count

    cluster.on_nodes = switch
    sys.settrace(enter)
    try:
        operation()
        cluster.settle()
    finally:
        sys.settrace(None)
    return counts


def main() -> None:
    with lockstep() as (cluster, client):
        prepare(cluster)
        for name, call in our_calls(client, Data(400, 512)).items():
            for _ in range(400 if name.endswith("increment") else 5):  # creates the counters and members
                call()
            counts = min((bytecodes(cluster, call) for _ in range(5)), key=Counter.total)
            shares = [f"{part} {counts[part] / counts.total():.0%}" for part in ("client", *PARTS, "data")]
            sys.stdout.write(f"{name:22}{counts.total():8,}  {', '.join(shares)}\n")


if __name__ == "__main__":
    main()
