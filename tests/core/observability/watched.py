"""Alerts that are fed with readings."""

from dynacache.config import AlertConfig
from dynacache.core.observability.alerts import Alerts
from dynacache.core.observability.latency import bucket_of, merged
from dynacache.core.observability.readings import History, Reading

GAUGES = {"memory_at_floor": 0, "unevictable_bytes": 5, "storage_limit_bytes": 100, "collections_nearly_full": 0}
PER_SECOND = {"hits": 90, "misses": 10, "probes": 1, "probes_failed": 0, "out_of_memory": 0}
PER_SECOND |= {"saturated_s": 0.3, "waited_requests": 0, "waited_s": 0, "busy_refusals": 0}
PER_SECOND |= {"collection_size_refusals": 0, "script_size_refusals": 0, "request_size_refusals": 0}


class Watched:
    """A node that is healthy, except for what a period is told."""

    def __init__(self, **options):
        self.alerts = Alerts("n1", AlertConfig(**options))
        self.history = History(self.alerts.config.window_s)
        self.last = Reading(0, dict.fromkeys(PER_SECOND, 0), merged(()))
        self.history.add(self.last)

    def run(self, seconds, requests=100, slow=0, down=None, unreachable=(), hidden=(), **changes):
        """Return the log events as (event, alert, node)."""
        notes, figures = [], GAUGES | PER_SECOND | changes
        latency = merged(())
        latency[bucket_of(0.001)], latency[bucket_of(0.3)] = requests - slow, slow
        for _ in range(seconds):
            values = figures | {name: self.last.values[name] + figures[name] for name in PER_SECOND}
            self.last = Reading(
                self.last.time_s + 1,
                values,
                merged([self.last.latency, latency]),
                down or {},
                unreachable,
                hidden=hidden,
            )
            self.history.add(self.last)
            notes += self.alerts.evaluate(self.history.window(self.history.length_s), self.last.time_s * 1000)
        return [(note.event, note.fields["alert"], note.fields["node"]) for note in notes]
