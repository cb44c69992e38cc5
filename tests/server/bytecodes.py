"""Counts the bytecodes that an operation runs."""

import sys

from dynacache.common.extensions.loading import is_compiled

SLACK = 1.15
OUTDATED_SHARE = 0.7


def by_build(compiled, pure):
    """Return this build's budget. A build without the compiled loop, as on macOS, has that of pure Python."""
    return compiled if is_compiled("dynacache.server.compiled.loop") else pure


def check_budget(name, count, budget):
    """Fail above a budget, and also far below it, where the budget would no longer notice the loss of a fast path."""
    print(f"{name}: {count}")  # noqa: T201
    assert count <= budget * SLACK, f"{name} takes {count:,} bytecodes, and its budget is {budget:,}"
    if _has_measured_build():
        assert count >= budget * OUTDATED_SHARE, f"{name} takes {count:,} bytecodes; lower its budget of {budget:,}"


def _has_measured_build():
    """Later Pythons need fewer bytecodes, and so does a compiled build without the loop."""
    return sys.version_info[:2] == (3, 11) and is_compiled() == is_compiled("dynacache.server.compiled.loop")


def count_bytecodes(cluster, operation):
    """Return the bytecodes of the client and of the nodes."""
    counts, side = [0, 0], 0

    def switch(is_node):
        nonlocal side
        side = int(is_node)

    def count(frame, event, _):
        counts[side] += event == "opcode"
        return count

    def enter(frame, *_):
        # The harness polls a varying number of times.
        if frame.f_globals.get("__name__", "").rpartition(".")[0] == "tests.server" or frame.f_code.co_name == "poll":
            return None
        frame.f_trace, frame.f_trace_opcodes = count, True
        return count

    cluster.on_nodes, before = switch, sys.gettrace()
    sys._getframe().f_trace_opcodes = True  # Python 3.12 traces opcodes only if a frame asked before `settrace`.
    sys.settrace(enter)
    try:
        operation()
        cluster.settle()
    finally:
        sys.settrace(before)
    return counts
