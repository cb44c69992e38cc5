"""Reads what a `Local` node reports about limits."""

from dynacache.common.wire.messages import REPORT
from dynacache.core.events import Note


def report(local, *grant):
    _, _, fields = local.native([REPORT, 1, "node", None, *grant])
    return fields


def reported(local, *grant):
    return [(row["limit"], row["namespace"], row["key"]) for row in report(local, *grant)["limits"]]


def logged(local):
    """Return the warnings that are due."""
    local.node.namespace_admin.refusals.log()
    return [(each.event, each.fields) for each in local.node.turn.effects.others if type(each) is Note]
