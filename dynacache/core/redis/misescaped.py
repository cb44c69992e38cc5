"""Lets ``DEL`` remove the keys that a native client has escaped wrongly (``namespaces.names``).

Such a key is listed under its name, but that name stands for another key, in another partition. Trying both would slow
down every delete of a key with a hash tag. So a listener remembers the ones that it has listed, and a loop of ``SCAN``
and ``DEL`` removes all that it finds.
"""

from collections.abc import Sequence
from typing import Final

from dynacache.common.namespaces.names import DEFAULT, is_misescaped, user_key
from dynacache.common.wire.cursors import PAGE_LIMIT_COUNT
from dynacache.core.redis import native
from dynacache.core.redis.client import Client
from dynacache.core.redis.plans import Plan, Steps, gather, run
from dynacache.core.redis.replies import CommandError, Encoded, uncertain
from dynacache.core.redis.table import Command

REMEMBERED_LIMIT: Final = PAGE_LIMIT_COUNT


def listed_names(client: Client, keys: Sequence[bytes]) -> list[bytes]:
    """Return the names of qualified keys, and remember the wrongly escaped ones."""
    remembered = client.shared.misescaped
    for key in filter(is_misescaped, keys):
        remembered[user_key(key)] = key
        if len(remembered) > REMEMBERED_LIMIT:
            oldest = next(iter(remembered))
            del remembered[oldest]
    return list(map(user_key, keys))


def with_misescaped(client: Client, command: Command, words: Sequence[bytes], plan: Plan) -> Plan:
    """Extend the plan of a ``DEL`` to the remembered keys that it names. Return any other plan as it is."""
    if command.name not in ("DEL", "UNLINK") or client.namespace != DEFAULT or client.is_executing:
        return plan
    remembered = client.shared.misescaped
    named = {name: remembered[name] for name in command.keys_in(words) if name in remembered}
    return _delete_too(client, named, plan) if named else plan


def _delete_too(client: Client, named: dict[bytes, bytes], plan: Plan) -> Steps[int | Encoded]:
    reply = yield from run(plan)
    if type(reply) is Encoded and not reply.data.startswith(b":"):  # the error of a transaction
        return reply
    count: int = int(reply.data.removeprefix(b":")) if type(reply) is Encoded else reply
    try:
        deleted: list[bool] = yield gather([native.send(native.delete(key)) for key in named.values()])
    except CommandError as error:
        raise (uncertain(error) if count else error) from None
    for name in named:
        client.shared.misescaped.pop(name, None)
    return count + sum(deleted)
