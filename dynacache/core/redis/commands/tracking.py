"""``CLIENT TRACKING`` and its companions, and what other commands mean for a connection that has it on.

``BCAST`` takes up to 256 prefixes. It covers databases 0 to 15, and the named namespaces in which the connection has
turned tracking on or read. A strong namespace refuses it. A script tracks every key that it declares or uses, and one
that uses more than 1,024 keys empties the client's cache.
"""

from collections import deque
from collections.abc import Sequence
from functools import partial
from itertools import pairwise
from typing import Final

from dynacache.common.namespaces.names import namespace_of
from dynacache.common.wire.messages import FLAG_STATES, TRANSACT, USER_KEY_LIMIT_BYTES
from dynacache.common.wire.requests import IN_BATCH, RID_AT, add_flag, keys_of, only_reads
from dynacache.core.redis import native
from dynacache.core.redis.arguments import integer, one_of, syntax_error
from dynacache.core.redis.client import Client, Queued
from dynacache.core.redis.execution import plan_of
from dynacache.core.redis.plans import Request, Sleep, Steps
from dynacache.core.redis.replies import OK, CommandError, Push, Reply, Unordered, shown
from dynacache.core.redis.table import NO_KEYS, READ, WRITE, Group, lookup
from dynacache.core.redis.tracking.table import Awaited, Options, Tracking, plain_key

command = Group("Connection", NO_KEYS)

PREFIX_LIMIT_COUNT: Final = 256
_CHANNEL: Final = b"__redis__:invalidate"
_READY_PAUSE_S: Final = 0.01
_READY_ATTEMPTS: Final = 100
_SEE: Final = "See [Client tracking](redis.md#client-tracking)."


@command("CLIENT|TRACKING", -3, "no_multi", note=_SEE)
def _tracking(client: Client, switch: bytes, *rest: bytes) -> Steps[str]:
    yield native.barrier()
    options = _parse_options(rest, client.tracking.options.prefixes if client.tracking else ())
    if one_of(switch, b"ON", b"OFF") == b"OFF":
        client.stop_tracking()
        return OK
    _check_options(client, options)
    table = client.shared.tracking
    for _ in range(_READY_ATTEMPTS):  # until the table is ready, nothing stays cached
        client.shared.host.follow_changes()
        if table.is_ready:
            break
        yield Sleep(_READY_PAUSE_S)
    tracking = client.tracking or Tracking(table, options, partial(_send, client))
    tracking.options = options
    tracking.is_redirect_broken = False
    tracking.namespaces.add(client.namespace)
    table.connections[tracking] = None
    client.tracking = tracking
    return OK


def _parse_options(rest: Sequence[bytes], earlier_prefixes: Sequence[bytes]) -> Options:
    flags = set()
    prefixes = []
    redirect = 0
    words = deque(rest)
    while words:
        option = one_of(words.popleft(), b"BCAST", b"OPTIN", b"OPTOUT", b"NOLOOP", b"PREFIX", b"REDIRECT")
        if option not in (b"PREFIX", b"REDIRECT"):
            flags.add(option)
        elif not words:
            raise syntax_error()
        elif option == b"PREFIX":
            prefixes.append(words.popleft())
        elif redirect:
            raise CommandError("ERR A client can only redirect to a single other client")
        else:
            redirect = integer(words.popleft())
    if b"BCAST" in flags:
        prefixes = [*earlier_prefixes, *(prefixes or [b""])]
    return Options(
        bcast=b"BCAST" in flags,
        optin=b"OPTIN" in flags,
        optout=b"OPTOUT" in flags,
        noloop=b"NOLOOP" in flags,
        redirect=redirect,
        prefixes=tuple(sorted(set(prefixes))),
    )


def _check_options(client: Client, options: Options) -> None:
    if _receiver(client, options) is None:
        raise CommandError(
            "ERR The client ID you want redirect to does not exist on this node, or has another credential"
        )
    if options.prefixes and not options.bcast:
        raise CommandError("ERR PREFIX option requires BCAST mode to be enabled")
    if options.bcast + options.optin + options.optout > 1:
        raise CommandError("ERR only one of BCAST, OPTIN and OPTOUT can be used")
    current = client.tracking.options if client.tracking else options
    if current.bcast != options.bcast or (current.optin and options.optout) or (current.optout and options.optin):
        raise CommandError("ERR turn tracking off before changing its mode")
    if options.bcast and client.shared.host.is_strong(client.namespace):
        raise CommandError("ERR BCAST is not available in a strong namespace")
    if len(options.prefixes) > PREFIX_LIMIT_COUNT or any(len(each) > USER_KEY_LIMIT_BYTES for each in options.prefixes):
        raise CommandError(f"ERR a connection can track {PREFIX_LIMIT_COUNT} prefixes of {USER_KEY_LIMIT_BYTES} bytes")
    for first, second in pairwise(options.prefixes):
        if second.startswith(first):
            raise CommandError(f"ERR Prefix '{shown(second)}' overlaps with the prefix '{shown(first)}'")


@command("CLIENT|CACHING", 3, note=_SEE)
def _caching(client: Client, answer: bytes) -> str:
    is_yes = one_of(answer, b"YES", b"NO") == b"YES"
    tracking = client.tracking
    if tracking is None or not (tracking.options.optin if is_yes else tracking.options.optout):
        raise CommandError("ERR CLIENT CACHING YES needs tracking in OPTIN mode, and NO needs it in OPTOUT mode")
    tracking.has_caching = not client.is_executing
    return OK


@command("CLIENT|GETREDIR", 2, note=_SEE)
def _getredir(client: Client) -> int:
    return -1 if client.tracking is None else client.tracking.options.redirect


@command("CLIENT|TRACKINGINFO", 2, note=_SEE)
def _trackinginfo(client: Client) -> dict[bytes, Reply]:
    tracking = client.tracking
    if tracking is None:
        return {b"flags": Unordered([b"off"]), b"redirect": -1, b"prefixes": []}
    options = tracking.options
    flags = {
        b"on": True,
        b"bcast": options.bcast,
        b"optin": options.optin,
        b"caching-yes": options.optin and tracking.has_caching,
        b"optout": options.optout,
        b"caching-no": options.optout and tracking.has_caching,
        b"noloop": options.noloop,
        b"broken_redirect": tracking.is_redirect_broken,
    }
    names = Unordered(name for name, is_set in flags.items() if is_set)
    return {b"flags": names, b"redirect": options.redirect, b"prefixes": list(options.prefixes)}


# Sending invalidations


def _receiver(client: Client, options: Options) -> Client | None:
    """Return the connection that gets a client's invalidations."""
    if not options.redirect:
        return client
    other = client.shared.clients.get(options.redirect - client.shared.first_id)
    return other if other and other.is_authenticated and other.token_id == client.token_id else None


def _send(client: Client, keys: Sequence[bytes] | None) -> bool:
    """Invalidate some keys, or all. Return False if the receiver cannot take the message now."""
    host = client.shared.host
    tracking = client.tracking
    assert tracking is not None
    receiver = _receiver(client, tracking.options)
    if receiver is None:
        if client.protocol == 3 and not tracking.is_redirect_broken:
            client.push(Push([b"tracking-redir-broken", tracking.options.redirect]))
        tracking.is_redirect_broken = True
        return False
    names = None if keys is None else list(map(plain_key, host.readable(client, keys)))
    if names == []:
        return True
    if not host.may_push(receiver):
        return False
    if receiver.protocol == 3 and (names is None or tracking.options.bcast):
        receiver.push(Push([b"invalidate", names]))
    elif receiver.protocol == 3:
        for name in names or ():  # as in Redis; redis-py fails on a message that names two keys of one MGET
            receiver.push(Push([b"invalidate", [name]]))
    if tracking.options.redirect and _CHANNEL in receiver.channels:  # cashews reads only these, even with RESP3
        if receiver.deferred:  # the confirmation must come first
            return False
        receiver.push(Push([b"message", _CHANNEL, names]))
        return True
    return receiver.protocol == 3


# Other commands


def track_command(client: Client, tracking: Tracking, slot: int, words: Sequence[bytes]) -> None:
    """Note the reads and writes of a command that is about to start."""
    try:
        started = lookup(words)
    except CommandError:
        return
    if client.transaction is None:
        if started.name == "MULTI" or started.name.startswith("CLIENT|"):
            return
        _track_all(client, tracking, slot, [(started, words)])
    elif started.name == "EXEC":
        _track_all(client, tracking, slot, client.transaction.commands)
    elif started.name != "DISCARD":
        return
    tracking.has_caching = False


def _track_all(client: Client, tracking: Tracking, slot: int, commands: Sequence[Queued]) -> None:
    """Track what commands read. Invalidate what they write at once, so that a connection reads its own writes."""
    options = tracking.options
    is_tracked = tracking.has_caching if options.optin else not (options.optout and tracking.has_caching)
    selected = client.namespace
    is_cacheable = True
    has_script = False
    read: list[bytes] = []
    written: list[bytes] = []
    for queued, words in commands:
        if queued.name == "SELECT":
            plan_of(client, queued, words)
            tracking.namespaces.add(client.namespace)
        elif queued.name == "CLIENT|CACHING":
            is_tracked = is_tracked or options.optin
        elif queued.has_keys:
            keys = client.keys(queued, words)
            if not (READ in queued.flags or "program" in queued.flags or options.noloop):
                written += filter(tracking.covers, keys)
            if is_tracked and (READ in queued.flags or "program" in queued.flags):
                read += keys
                has_script = has_script or "program" in queued.flags
                is_cacheable = is_cacheable and not client.shared.host.is_strong(client.namespace)
        elif WRITE in queued.flags:
            tracking.flush()
    client.select(selected)
    tracking.invalidate(written)
    if read or has_script:
        tracking.read(slot, list(dict.fromkeys(read)), is_cacheable=is_cacheable, has_script=has_script)


def track_request(client: Client, tracking: Tracking, slot: int, request: Request, *, is_read: bool) -> None:
    """Ask for the states of a request's keys if it may have a script, or if ``NOLOOP`` needs them."""
    host = client.shared.host
    is_program = request[0] == TRANSACT
    if not (is_program or (tracking.options.noloop and request[0] in IN_BATCH)):
        return
    keys = keys_of(request)
    is_read = is_read or only_reads(request)
    if is_read and not tracking.may_hide(None if is_program else keys[0]):
        return
    if not host.is_strong(namespace_of(keys[0])):
        add_flag(request, FLAG_STATES)
        tracking.awaited[request[RID_AT]] = Awaited(slot, keys, is_read)
    elif is_program and not is_read:
        tracking.invalidate(list(filter(tracking.covers, keys)))
