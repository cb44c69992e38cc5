"""The fast path for a get at level ``one`` that asks a quorum, because the local replica may be behind."""

import attrs

from dynacache.common.wire.messages import FLAG_PRECAUTION
from dynacache.core.coordinator.read.batch import Item, ReadBatch
from dynacache.core.coordinator.read.operation import ReadOperation


@attrs.define(eq=False)
class PrecautionBatch(ReadBatch):
    """A ``READ`` whose clients still get an answer if no peer gives one."""

    def _operation(self, item: Item, *, reload: bool = False) -> ReadOperation:
        operation = super()._operation(item, reload=reload)
        operation.flags |= FLAG_PRECAUTION
        return operation
