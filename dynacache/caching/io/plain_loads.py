"""Sends the first read of a cached function's call as a plain request (`dynacache.client.plain`), from its thread.

A hit then needs no steps and no `Call`. After any other outcome, the load continues from this read.
"""

from typing import Any, Final

from dynacache.caching.decorator import ReadFirst
from dynacache.caching.loading.exchanges import admit_waiting
from dynacache.caching.loading.load import abandon_read
from dynacache.caching.loading.lookups import MISSING, fresh_result, read_of
from dynacache.caching.loading.policy import Policy
from dynacache.caching.transactions.tracking import UNSETTLED
from dynacache.client.calls import Call
from dynacache.client.io import hooks
from dynacache.client.io.blocking.session import BlockingSession
from dynacache.client.requests import Requests
from dynacache.client.retries import first_timeout_ms
from dynacache.common import fast_paths
from dynacache.common.encoding.values import Key, encode_key
from dynacache.common.placement.partitions import key_hash
from dynacache.common.wire.leases import CLAIM_IF_MISSING
from dynacache.common.wire.messages import GET
from dynacache.common.wire.requests import KEY_AT, position
from dynacache.errors import DynacacheError

_LEASE_AT: Final = position(GET, "lease")
_NOT_READ: Final = (MISSING, None)


def first_reader(client: BlockingSession, requests: Requests, policy: Policy, loader: object) -> ReadFirst | None:
    """Return what makes a function's first reads, or None if a near cache or a staleness bound has a part in them."""
    if client.shortcuts.near is not None or requests.read_terms(policy.level, None).staleness_s:
        return None
    return _PlainLoads(client, requests, policy, loader).read


class _PlainLoads:
    """The first reads of one function. ``loader`` stands for any of its calls."""

    def __init__(self, client: BlockingSession, requests: Requests, policy: Policy, loader: object) -> None:
        self._client = client
        self._requests = requests
        self._policy = policy
        self._loader = loader
        settings = client.pool.settings
        self._timeout_s = policy.request_timeout_s(requests)
        self._timeout_ms = first_timeout_ms(settings.policy, settings.options.timeout_s, self._timeout_s, True)
        template = self._call_of(b"", b"")
        template.put("timeout_ms", self._timeout_ms)
        self._template = template.message

    def read(self, key: Key) -> tuple[Any, Call[Any] | None]:
        """As `ReadFirst`. It sends nothing where `load_steps` would not read at once, or calls are traced."""
        client = self._client
        requests = self._requests
        pool = client.pool
        runtime = pool.runtime
        if runtime is None or UNSETTLED or pool.closed or not fast_paths.enabled or hooks.observer:
            return _NOT_READ
        sending = runtime.sending
        if runtime.to_send or len(sending) >= runtime.sending_limit:
            return _NOT_READ
        name = encode_key(key, requests.head)
        host = pool.host
        shortcuts = client.shortcuts
        if name in host.loading.get() or (shortcuts.is_active and key_hash(name) in shortcuts.spreader.hot):
            return _NOT_READ

        policy = self._policy
        holder = requests.next_id()
        message = self._template.copy()
        message[KEY_AT] = name
        message[_LEASE_AT] = [holder, policy.lease_ms, CLAIM_IF_MISSING]
        began_s = host.monotonic()
        try:
            sending.add(holder)
            owner = pool.router.preferred_owner(name, message)
            reply = pool.ask(owner, message, self._timeout_ms, None, self._timeout_s)
        except DynacacheError as error:
            read = self._call_of(name, holder)
            read.error = error.with_traceback(None)
            read.deadline_s = began_s + self._timeout_s
            return MISSING, read
        except BaseException as error:
            abandon_read(runtime, requests, policy, name, holder, error)
            raise
        finally:
            sending.discard(holder)
            if runtime.to_send:
                admit_waiting(runtime)

        value = fresh_result(reply, requests.codec, self._loader, policy)
        if value is not MISSING:
            policy.counters.hits += 1
            return value, None
        read = self._call_of(name, holder)
        read.reply = reply
        return MISSING, read

    def _call_of(self, name: bytes, holder: bytes) -> Call[Any]:
        return read_of(self._requests, self._policy, name, holder, CLAIM_IF_MISSING, may_miss=True)
