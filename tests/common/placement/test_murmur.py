"""The Python form of MurmurHash3 routes keys as the extension does."""

from random import Random

import mmh3
import pytest

from dynacache.common.placement.murmur import python_hash_32, python_hash_128


@pytest.mark.parametrize("seed", [0, 1, 2**32 - 1])
def test_both_hashes_agree_with_mmh3_at_every_length(seed):
    for data in map(Random(seed).randbytes, range(100)):
        assert python_hash_32(data, seed) == mmh3.mmh3_32_uintdigest(data, seed)
        assert python_hash_128(data, seed) == mmh3.mmh3_x64_128_utupledigest(data, seed)
