"""Where each operation of `Requests` is available. Clients, pipelines, batches and the simulator bind these."""

from dynacache.client.bindings import ModeT, Styled, request
from dynacache.client.handles.typed import Typed
from dynacache.client.requests import Requests


class BatchOperations(Styled[ModeT]):
    """The operations that an atomic batch can hold."""

    __slots__ = ()

    get = request(Requests.get)
    fetch = request(Requests.fetch)
    entry = request(Requests.entry)
    exists = request(Requests.exists)
    ttl = request(Requests.ttl)
    length = request(Requests.length)
    range = request(Requests.range)
    set = request(Requests.set)
    add = request(Requests.add)
    replace = request(Requests.replace)
    compare_and_set = request(Requests.compare_and_set)
    get_and_set = request(Requests.get_and_set)
    delete = request(Requests.delete)
    get_and_delete = request(Requests.get_and_delete)
    touch = request(Requests.touch)
    persist = request(Requests.persist)
    increment = request(Requests.increment)
    append = request(Requests.append)


class PipelineOperations(BatchOperations[ModeT], Typed[ModeT]):
    """The operations that a pipeline can hold."""

    __slots__ = ()

    publish = request(Requests.publish)
    invalidate = request(Requests.invalidate)
    invalidate_version = request(Requests.invalidate_version)
    invalidate_tag = request(Requests.invalidate_tag)
    invalidate_pattern = request(Requests.invalidate_pattern)
    flush = request(Requests.flush)


class ClientOperations(PipelineOperations[ModeT]):
    """Every operation that is one request."""

    __slots__ = ()

    scan_page = request(Requests.scan_page)
    owners = request(Requests.owners)
    ping = request(Requests.ping)
    report = request(Requests.report)
    command = request(Requests.command)
    settings = request(Requests.settings)
    configure = request(Requests.configure)
    status = request(Requests.status)
