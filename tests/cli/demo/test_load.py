"""The light load of the demo cluster."""

from dynacache.cli.demo.load import Load
from dynacache.errors import NotEnoughReplicas


class Reader:
    """Misses every key. A write in the reading thread would raise AttributeError."""

    def __init__(self):
        self.reads = 0

    def get(self, key):
        self.reads += 1
        if key == "fails":
            raise NotEnoughReplicas("two owners are down")


def test_reads_go_on_while_no_write_ends_and_after_failures(capsys):
    client = Reader()
    load = Load(client)
    for key in ["misses", "fails"] * 100:
        load.request(key, is_write=False)
        load.request(key, is_write=True)
    assert client.reads == 200
    assert capsys.readouterr().out == "NotEnoughReplicas: two owners are down\n"
