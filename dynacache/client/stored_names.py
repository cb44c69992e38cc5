"""The names by which stored data knows the public classes that have moved since release 0.13.0.

A pickle names the module of each class in it. So do the key and the shape of a cached result.
"""

import pickle
from io import BytesIO
from typing import Any, Final

from dynacache.common.imports import IMPORTING

FORMER_MODULES: Final = {
    "dynacache.caching.backing.stores": "dynacache.client.patterns.backing.stores",
    "dynacache.caching.backing.write_behind": "dynacache.client.patterns.backing.write_behind",
    "dynacache.caching.loading.policy": "dynacache.client.patterns.loading.policy",
    "dynacache.caching.loading.statistics": "dynacache.client.patterns.loading.statistics",
}
"""By today's module. Keys and shapes keep the former name, so that stored results stay hits."""
_CURRENT_MODULES: Final = {former: current for current, former in FORMER_MODULES.items()}


class _Unpickler(pickle.Unpickler):
    def find_class(self, module: str, name: str, /) -> Any:
        if module not in _CURRENT_MODULES:
            return super().find_class(module, name)
        with IMPORTING:
            return super().find_class(_CURRENT_MODULES[module], name)


def unpickle(data: bytes) -> Any:
    """Like `pickle.loads`, but it also finds the classes that have moved."""
    try:
        return pickle.loads(data)
    except ModuleNotFoundError:
        return _Unpickler(BytesIO(data)).load()
