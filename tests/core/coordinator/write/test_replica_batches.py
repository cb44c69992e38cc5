"""A replica stores the several records of one key as it would store a single one."""

from unittest.mock import patch

from dynacache.common.wire.messages import RESULT, TRANSACT
from dynacache.core.coordinator.write.replica_batches import ReplicaBatch
from dynacache.core.redis.programs import LANGUAGE
from dynacache.core.runtime.jobs import run_at_once
from dynacache.core.storage.changes import Cause
from dynacache.core.versioning.records.packed import same
from tests.fake_cluster import FakeCluster

KEY = b"log"


def test_an_expired_collection_is_expired_before_a_batch_replaces_it():
    cluster = FakeCluster(repair=False)
    first, replica, _ = cluster.owners(KEY)

    def transact(*commands):
        words = [command.encode().split() for command in commands]
        assert cluster.ask(first, [TRANSACT, [KEY], LANGUAGE, ["", 2, words, []], "", 0, 0, True], 0.05)[0] == RESULT

    transact("RPUSH log old")
    transact("PEXPIRE log 20")
    expired = cluster.record(replica, KEY)
    with patch.object(ReplicaBatch, "take", autospec=True, side_effect=ReplicaBatch.take) as take:
        transact(*["RPUSH log new"] * 3_000)
    node = cluster.nodes[replica]
    batch, merge = next(call.args for call in take.call_args_list if call.args[0].local is node.local)
    assert len(batch.records) > 1

    # The transaction's read has expired the record, but a replica may miss that read.
    node.engine.put(batch.partition, KEY, expired)
    causes = []
    node.engine.store.listen("test", lambda *change: causes.append(change[-1]))
    assert run_at_once(ReplicaBatch(node.cluster, node.local, batch.partition, batch.records).take(merge)) is None
    assert causes == [Cause.EXPIRE, Cause.MERGE]
    assert same(cluster.record(replica, KEY), cluster.record(first, KEY))
