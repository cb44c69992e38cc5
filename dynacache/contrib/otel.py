"""OpenTelemetry spans and metrics for every client in the process. Needs the ``otel`` extra.

The span of a request has these attributes:

- ``db.system.name``: ``dynacache``.
- ``db.operation.name``: the request, such as ``get``, ``hash.set`` or ``lock``. Methods that send the same request
  share a name, so ``exists`` is ``get``. Operations on many keys are ``batch get`` and so on, or ``batch`` if they are
  mixed.
- ``db.namespace``: the namespace, unless it is the default one.
- ``db.operation.batch.size``: the number of operations, if there is more than one.
- ``server.address`` and ``server.port``: the node of the last attempt, unless a batch went to several.
- ``error.type``: the error's class. A miss or a failed condition is not an error.
- ``dynacache.hits`` and ``dynacache.misses``: how many keys a read found, and how many it did not.
- ``db.query.text``: with ``record_keys``, the operation and its first ten keys.

A cached function shows a ``get`` for a hit, and a ``get`` and a ``set`` for a miss. Only its first read counts as a hit
or a miss. Pings, subscriptions and the hits of a near cache are not recorded.

The histogram ``db.client.operation.duration`` has the system, operation, namespace, server and error type. The counter
``dynacache.client.reads`` has the first three, and ``dynacache.result``, which is ``hit`` or ``miss``.
"""

import contextlib
import importlib.metadata
import time
from collections.abc import Iterator, Sequence
from typing import Any, Final

import attrs

from dynacache.client.calls import Call
from dynacache.client.io import hooks
from dynacache.client.summaries import Summary, hits_and_misses, summary_of

try:
    from opentelemetry import metrics, trace
except ImportError as error:
    raise ImportError("dynacache.contrib.otel needs OpenTelemetry: install dynacache[otel]") from error

__all__ = ["instrument", "uninstrument"]

_BUCKETS_S: Final = (0.0001, 0.00025, 0.0005, 0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1.0, 5.0, 10.0)
"""The buckets of the conventions, and three more because most cache operations take under a millisecond."""
_KEYS_SHOWN: Final = 10

_Attributes = dict[str, str | int]


def instrument(
    *,
    tracer_provider: trace.TracerProvider | None = None,
    meter_provider: metrics.MeterProvider | None = None,
    record_keys: bool = False,
) -> None:
    """Record spans and metrics for all clients, including existing ones. A second call replaces the first.

    The providers default to the global ones. ``record_keys`` adds keys and error messages to spans. Both can contain
    personal data.
    """
    version = importlib.metadata.version("dynacache")
    meter = metrics.get_meter("dynacache", version, meter_provider)
    recorder = _Recorder(
        trace.get_tracer("dynacache", version, tracer_provider),
        meter.create_histogram(
            "db.client.operation.duration",
            "s",
            "Duration of cache operations, including retries.",
            explicit_bucket_boundaries_advisory=_BUCKETS_S,
        ),
        meter.create_counter("dynacache.client.reads", "{key}", "Keys that were read, by hit or miss."),
        record_keys,
    )
    hooks.observer = recorder.recording


def uninstrument() -> None:
    """Stop recording."""
    hooks.observer = None


@attrs.frozen
class _Recorder:
    tracer: trace.Tracer
    durations: metrics.Histogram
    reads: metrics.Counter
    record_keys: bool

    @contextlib.contextmanager
    def recording(self, calls: Sequence[Call[Any]]) -> Iterator[None]:
        """Record calls that are sent together as one operation."""
        summary = summary_of(calls)
        if summary is None:
            yield
            return
        attributes: _Attributes = {"db.system.name": "dynacache", "db.operation.name": summary.operation}
        if summary.namespace:
            attributes["db.namespace"] = summary.namespace
        name = f"{summary.operation} {summary.namespace}".rstrip()
        span = self.tracer.start_span(name, kind=trace.SpanKind.CLIENT, attributes=attributes | self._details(summary))
        started_s = time.perf_counter()
        failure: BaseException | None = None
        try:
            yield
            failure = next((call.error for call in calls if call.error is not None), None)
        except BaseException as error:
            failure = error
            raise
        finally:
            duration_s = time.perf_counter() - started_s
            self._count_reads(span, calls, attributes)
            outcome = _server_of(calls)
            if failure is not None:
                outcome["error.type"] = type(failure).__name__
                span.set_status(trace.StatusCode.ERROR, str(failure) if self.record_keys else None)
            self.durations.record(duration_s, attributes | outcome, trace.set_span_in_context(span))
            span.set_attributes(outcome)
            span.end()

    def _details(self, summary: Summary) -> _Attributes:
        """Return the attributes that have too many values for metrics."""
        details: _Attributes = {}
        if summary.size > 1:
            details["db.operation.batch.size"] = summary.size
        if self.record_keys and (keys := summary.first_keys(_KEYS_SHOWN)):
            details["db.query.text"] = " ".join([summary.operation, *keys])
        return details

    def _count_reads(self, span: trace.Span, calls: Sequence[Call[Any]], attributes: _Attributes) -> None:
        hits, misses = hits_and_misses(calls)
        if hits or misses:
            span.set_attributes({"dynacache.hits": hits, "dynacache.misses": misses})
        for result, count in (("hit", hits), ("miss", misses)):
            if count:
                self.reads.add(count, attributes | {"dynacache.result": result})


def _server_of(calls: Sequence[Call[Any]]) -> _Attributes:
    """Return the node of the last attempt, unless the calls went to several."""
    addresses = {call.endpoint.address for call in calls if call.endpoint is not None}
    if len(addresses) != 1:
        return {}
    [(host, port)] = addresses
    return {"server.address": host, "server.port": port}
