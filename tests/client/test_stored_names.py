"""What release 0.13.0 stored still opens and hits, although some public classes have moved. It wrote these values."""

import msgpack
import pytest

import dynacache
from dynacache import Change, Level, LoadStatistics, RowRefused, WriteBehind
from dynacache.caching.keys.descriptions import describe
from dynacache.caching.results.annotation_outlines import Outline
from dynacache.client.serializers import codec_of
from dynacache.client.stored_names import FORMER_MODULES, unpickle
from dynacache.common.encoding.extensions import PICKLE
from dynacache.common.wire.messages import PAYLOAD_MSGPACK

PICKLED = (
    b"(lp0\nccopy_reg\n_reconstructor\np1\n(cdynacache.client.patterns.backing.stores\nChange\np2\nc__builtin__\n"
    b"object\np3\nNtp4\nRp5\n(dp6\nVkey\np7\nVk\np8\nsVvalue\np9\nI1\nsVtime_ns\np10\nI2\nsVdeferred\np11\nI00\nsba"
    b"cdynacache.client.patterns.backing.stores\nRowRefused\np12\n(Vno\np13\ntp14\nRp15\na"
    b"cdynacache.client.patterns.backing.write_behind\nWriteBehind\np16\na"
    b"cdynacache.client.patterns.loading.statistics\nLoadStatistics\np17\na"
    b"cdynacache.types\nLevel\np18\n(I4\ntp19\nRp20\na."
)


def test_a_pickle_opens():
    change, refusal, *others = unpickle(PICKLED)
    assert change == Change("k", 1, 2)
    assert type(refusal) is RowRefused
    assert others == [WriteBehind, LoadStatistics, Level.ALL]


def test_the_pickle_serializer_opens_it():
    codec = codec_of("pickle")
    payload = msgpack.packb(msgpack.ExtType(PICKLE, PICKLED))
    assert codec.decode(PAYLOAD_MSGPACK, payload)[0] == Change("k", 1, 2)


def test_a_pickle_of_an_unknown_module_still_fails():
    with pytest.raises(ModuleNotFoundError, match="unheard_of"):
        unpickle(b"cunheard_of\nThing\n.")


def test_keys_are_the_same():
    fields = "{'key':'k','value':1,'time_ns':2,'deferred':False}"
    assert describe(Change("k", 1, 2)) == f"dynacache.client.patterns.backing.stores.Change{fields}"
    assert describe(Level.ALL) == "dynacache.types.Level('ALL')"


@pytest.mark.parametrize(
    ("kind", "digest"),
    [(Change, "55dbc9d2e9279314"), (LoadStatistics, "c38ee65505c927cf"), (Level, "d2c736320169424a")],
)
def test_shapes_are_the_same(kind, digest):
    assert Outline(kind).digest.hex() == digest


def test_the_listed_modules_have_public_classes():
    assert set(FORMER_MODULES) <= {getattr(dynacache, name).__module__ for name in dynacache.__all__}
