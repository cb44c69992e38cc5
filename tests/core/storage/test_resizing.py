"""A record that changes its length stays in place if it fits."""

from random import Random

import pytest

from dynacache.core.storage.formats import HEADER_BYTES
from dynacache.core.storage.segments import Log, Queue
from dynacache.core.storage.tables import Table


def table_with(records):
    table = Table(Log(4096))
    table.extend(1)
    queue = Queue(table)
    for key, record in records.items():
        table.insert(0, key, record, queue)
    return table, queue


@pytest.mark.parametrize("sizes", [(900, 100, 600, 900, 50), (501, 503, 499, 510, 500)])
def test_a_record_of_varying_length_moves_once(sizes):
    table, _ = table_with({b"key": bytes(500), b"next": bytes(50)})
    places = set()
    for size in sizes:
        table.replace(0, b"key", bytes(size))
        places.add(table.find(0, b"key")[:2])
    assert len(places) == 1


def test_resizing_keeps_records_walks_and_accounts_intact():
    random = Random(1)
    records = {b"key:%d" % number: bytes(200) for number in range(12)}
    table, queue = table_with(records)
    log = table.log
    for step in range(1_500):
        key = random.choice(list(records))
        nearly = max(30, len(records[key]) + random.randint(-12, 12))
        records[key] = random.randbytes(random.choice([nearly, nearly, nearly, random.randint(30, 400), 2_030]))
        table.replace(0, key, records[key])
        assert table.get(0, key) == records[key]
        entries = list(queue)
        assert {entry[3]: table.record(entry) for entry in entries} == records
        assert all(segment.next_entry() in entries for segment in queue.segments)
        live_bytes = sum(HEADER_BYTES + len(key) + len(record) for key, record in records.items())
        assert log.dead_bytes == sum(log.dead) == sum(each.data.tell() for each in queue.segments) - live_bytes
        assert queue.size_bytes == table.size_bytes == table.recount_bytes()
        if step % 20 == 0 and log.dead_bytes:
            assert table.clean(log.emptiest(), 100) < 100
