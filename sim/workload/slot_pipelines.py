"""Pipelines under one hash tag, through the cluster port of every node (I34).

Each writes new keys with commands that need a read and commands that do not. Half of the senders close at once.
"""

from random import Random
from typing import Final

from ..faults.draw import node_names
from ..options import Options
from ..recording.history import OperationKind
from .operations import Operation

_COMMANDS: Final = ("SET # v", "SET # v NX", "INCR #", "HSET # f v", "RPUSH # v")
_COMMAND_COUNT: Final = 8
_PIPELINES_PER_NODE: Final = 4
_FIRST_NUMBER: Final = 8_700_000


def pipelines(options: Options) -> list[Operation]:
    """Return one operation for each connection."""
    draws = Random(options.seed)
    operations = []
    for index, node in enumerate(sorted(node_names(options) * _PIPELINES_PER_NODE)):
        forms = draws.choices(_COMMANDS, k=_COMMAND_COUNT)
        commands = [form.replace("#", f"{{slot}}:{index}:{at}").split() for at, form in enumerate(forms)]
        arguments = {"node": node, "commands": commands, "closes": index % 2 == 1}
        at_s = draws.uniform(1.0, 1.5)
        operations.append(Operation(_FIRST_NUMBER + index, at_s, 0, OperationKind.SLOT_PIPELINE, b"", arguments))
    return operations
