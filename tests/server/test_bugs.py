"""A bug in the work for a client ends at most that request or connection, on real sockets.

The first test raises an exception on entering a function that a request calls, for a seeded sample of the calls.
`DYNACACHE_TEST_SEEDS=100` tries that many calls of each request.
"""

import dis
import inspect
import os
import sys
import threading
from collections import Counter
from contextlib import ExitStack, contextmanager
from pathlib import Path
from random import Random

import pytest
import trio

import dynacache
from dynacache.common.extensions.modules import TYPED_MODULES
from dynacache.common.wire.messages import PING
from dynacache.config.coordination import CoordinationConfig
from dynacache.core.admission.core import Admission
from dynacache.core.coordinator.read.operation import ReadOperation
from dynacache.core.coordinator.transaction.operations import Operations
from dynacache.core.coordinator.voting.ballots import Ballot, Outcome
from dynacache.core.coordinator.write.group import WriteGroup
from dynacache.core.coordinator.write.replica import Replica
from dynacache.core.node.health.orphans import Orphans
from dynacache.core.redis.session import Session
from dynacache.core.strong.operations import KeyOperation
from sim.world.loop_call import NoDirectWrites
from tests.processes.nodes import HOST, until
from tests.server.gateway.exchanges import exchange, request
from tests.server.gateway.resp.link import OK, Link, error_of
from tests.server.threaded import threaded
from tests.server.workload import CASES, CLOSED, DONE, REFUSED, STRONG, UNCERTAIN, connect, fresh_keys

pytestmark = [pytest.mark.slow, pytest.mark.processes, pytest.mark.xdist_group("bugs")]

SAMPLES = int(os.environ.get("DYNACACHE_TEST_SEEDS", "2").split()[-1])
PACKAGE = str(Path(dynacache.__file__).parent)
STORAGE = str(Path(PACKAGE, "core/storage"))
FOR_CLIENTS = {
    "DataLoop._receive_all", "DataLoop.deliver", "Admission.resume", "RespListener.resume", "HttpService.resume",
    "Node._serve_client", "PeerMessages.serve", "InFlight.fire_timers", "Turn.run_alarms", "Node._end_turn",
    "StepRunner._run_task", "Subscriptions._run", "Background._run",
}  # fmt: skip
"""What is called below one of these is the work for clients."""
NOT_FOR_ONE = {
    "DataLoop._send_own", "DataLoop._send_shared", "Turn.run_endings", "Timeline.due", "Admission._has_turn",
    "prepare_stream", "Turn.attempt", "Transport.attempt", "Transport.welcome", "Interpreter._call_host",
    "Interpreter._tick", "Interpreter._record_failure", "Task.resume", "Node._wrap_forward_replies",
    "DataLoop._send_frame",
}  # fmt: skip
"""The loops over all connections, and the guards themselves. What they call is included."""
BACKGROUND = {
    "GossipSocket.receive",
    "GossipSocket.send",
    "Server._perform",
    "PeerMessages._background",
    "Admission._disconnect_stalled",
}
PATIENT = CoordinationConfig(
    read_timeout_ms=30_000, write_timeout_ms=30_000, replica_timeout_ms=30_000, max_message_age_ms=30_000
)
"""No node gives up on a request before the test does."""


class Injected(Exception):
    pass


class Tracer:
    """Lists the calls for clients, other than those for a spared connection, and raises at one of them."""

    def __init__(self, spared, target=None):
        self.spared, self.target = spared, target
        self.counts, self.calls, self.has_raised = Counter(), [], False
        self.store_callers = set()

    def follow_c_calls(self, frame, event, function):
        """Keep the frames that are inside a method of the compiled store, which has no frames of its own."""
        if event == "c_call" and type(getattr(function, "__self__", None)).__module__ in TYPED_MODULES:
            self.store_callers.add(frame)
        elif event in ("c_return", "c_exception"):
            self.store_callers.discard(frame)

    def _is_in_store(self, frame):
        code = frame.f_code
        resumes_overwrites = code is Replica._merge.__code__ and dis.opname[code.co_code[frame.f_lasti]] == "FOR_ITER"
        return code.co_filename.startswith(STORAGE) or frame in self.store_callers or resumes_overwrites

    def __call__(self, frame, *_):
        code = frame.f_code
        if self.target is not None and code is not self.target[0]:
            return
        is_resumable = code.co_flags & (inspect.CO_GENERATOR | inspect.CO_COROUTINE)  # also entered to be closed
        if not code.co_filename.startswith(PACKAGE) or code.co_name[0] == "<" or code.co_name == "__del__":
            return
        if is_resumable or code.co_qualname in NOT_FOR_ONE or (self.counts[code] > 3 and self.target is None):
            return
        if self._is_for_a_client(frame):
            self.counts[code] += 1
            self.calls.append((code, self.counts[code]))
            if self.calls[-1] == self.target:
                self.has_raised = True
                raise Injected(code.co_qualname)

    def _is_for_a_client(self, frame):
        names = BACKGROUND & {frame.f_code.co_qualname}
        while (frame := frame.f_back) is not None and not names & FOR_CLIENTS:
            if self._is_in_store(frame):  # it may refuse a call, but cannot undo half of one
                return False
            names.add(name := frame.f_code.co_qualname)
            if name in ("DataLoop._receive_all", "DataLoop._send_own", "Node._serve_client"):
                connection = frame.f_locals.get("connection")
                if connection is self.spared or connection == self.spared.number:
                    return False
        return bool(names & FOR_CLIENTS) and not names & BACKGROUND


class Rig:
    """Three nodes, and connections that must outlive every bug."""

    def __init__(self, cluster, stack):
        self.cluster = cluster
        self.links = [stack.enter_context(Link(cluster.port("redis", node))) for node in range(3)]
        self.bystander = stack.enter_context(connect(cluster, "native"))
        port = self.bystander.socket.getsockname()[1]
        connections = cluster.servers[0].loop.transport.by_number
        assert self.bystander.ask([[PING, 0]]) == DONE
        (self.spared,) = cluster.call(lambda: [each for each in connections.values() if each.address[1] == port])
        self.keys = [fresh_keys(cluster, 0), fresh_keys(cluster, 1)]

    def run(self, case, node, tracer):
        """Send a request on a key of a node, in one turn with the bystander's. Return the key and the outcome."""
        cluster, key = self.cluster, next(self.keys[node])
        self.calm()
        case.prepare(self.links[node], key)
        before = self.content(key, node)
        until(lambda: cluster.call(self.are_links_idle), 30, "the setup has ended", 0.002)

        def start():
            wire = greeted or stack.enter_context(connect(cluster, case.protocol))
            wire.send(sent)
            self.bystander.send([[PING, 0]])
            sys.setprofile(tracer.follow_c_calls)
            sys.settrace(tracer)
            return wire

        sent = case.request(key)
        with ExitStack() as stack:
            greeted = stack.enter_context(connect(cluster, "native")) if case.protocol == "native" else None
            try:
                wire = cluster.call(start)
                outcome = self.outcome(wire, case, tracer)
            finally:
                cluster.call(sys.settrace, None)
                cluster.call(sys.setprofile, None)
            assert self.bystander.outcome(30) == DONE
            if wire.is_over:
                wire.socket.close()
            self.assert_nothing_is_held()
        if outcome == REFUSED:
            self.calm()
            assert self.content(key, node) == before
        return key, outcome

    def are_links_idle(self):
        """A session may be advanced once more after its last reply, and an exception there would close its link."""
        return not any(server.services[0]._listener._ready for server in self.cluster.servers)

    def calm(self):
        """Wait until no node looks for the orphans of an earlier bug, which a slow request could be taken for."""
        watches = [server.node.orphans for server in self.cluster.servers]

        def is_watching():
            return any(each._suspects or each._has_new_bug for each in watches)

        until(lambda: not self.cluster.call(is_watching), 30, "no request is suspected")

    def outcome(self, wire, case, tracer):
        """A native client has its own timeout, so it needs no answer to a request for which no node holds anything."""
        for _ in range(600):
            if (outcome := wire.outcome(0.05)) is not None:
                return outcome
            if case.protocol == "native" and tracer.has_raised and not self.cluster.leftovers():
                return CLOSED
        raise AssertionError(f"no answer; the nodes hold {self.cluster.leftovers()}")

    def content(self, key, node):
        replies = self.links[node].pipeline([f"GET {key}", f"LLEN {key}", f"EXISTS {key}2"])
        return [reply for reply in replies if not error_of(reply)]

    def assert_nothing_is_held(self):
        try:
            until(lambda: not self.cluster.leftovers(), 20, "nothing is held", 0.002)
        except AssertionError:
            raise AssertionError(f"the nodes hold {self.cluster.leftovers()}") from None

    def assert_is_served(self, case, key):
        """Through every node, on connections that were open all the time."""
        commands = [f"SELECT {case.namespace or 0}", f"SET {key} 1", f"INCR {key}", f"GET {key}", f"DEL {key}"]
        for link in self.links:
            until(lambda: link.pipeline(commands) == [OK, OK, 2, b"2", 1], 30, "the key is served")  # noqa: B023
        until(lambda: self.cluster.call(self.cluster.is_connected), 30, "the nodes are connected")


@contextmanager
def rigged(**sections):
    with threaded(**sections) as cluster, ExitStack() as stack:
        with dynacache.Client(f"{HOST}:{cluster.port('native')}", timeout=30) as cache:
            cache.namespace(STRONG).configure({"mode": "strong"}, level="all")
            cache.namespace(STRONG).set("first", 1)
        for server in cluster.servers:
            server.node.orphans.patience_s = 0.25
        yield Rig(cluster, stack)


@pytest.fixture(scope="module")
def rig():
    with rigged() as rig:
        yield rig


@pytest.fixture(scope="module")
def patient_rig():
    """Lists the calls of a request. That traces up to 100,000 calls, which can outlast the default timeouts."""
    with rigged(coordination=PATIENT) as rig:
        yield rig


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize("name", CASES)
def test_an_exception_in_any_call_ends_only_its_request(rig, patient_rig, name):
    case, random, cluster = CASES[name], Random(name), rig.cluster
    calls = []
    for node in (0, 1):
        tracer = Tracer(patient_rig.spared)
        assert patient_rig.run(case, node, tracer)[1] == DONE
        calls += [(node, call) for call in tracer.calls]
    calls.sort(key=lambda each: (each[0], each[1][0].co_filename, each[1][0].co_qualname, each[1][1]))
    random.shuffle(calls)
    raised = 0
    for node, call in calls:
        bugs, tracer = cluster.bugs(), Tracer(rig.spared, call)
        try:
            key, _ = rig.run(case, node, tracer)
            rig.assert_is_served(case, key)
            until(lambda: cluster.bugs() >= bugs + tracer.has_raised, 5, "the bug is counted")  # noqa: B023
        except BaseException as error:
            error.add_note(f"after an exception in call {call[1]} of {call[0].co_qualname}, on a key of node {node}")
            raise
        raised += tracer.has_raised
        if raised == SAMPLES:
            break
    assert raised


def test_an_exception_while_a_stream_is_cancelled_spares_the_node(rig, monkeypatch):
    waiting = threading.Event()

    async def raise_when_cancelled(*_):
        waiting.set()
        try:
            await trio.sleep_forever()
        finally:
            raise Injected

    monkeypatch.setattr("dynacache.server.gateway.http.api.channels._next", raise_when_cancelled)
    case, key = CASES["HTTP stream"], next(rig.keys[0])
    rig.calm()
    bugs = rig.cluster.bugs()
    with connect(rig.cluster, case.protocol) as wire:
        wire.send(case.request(key))
        assert waiting.wait(30)
    until(lambda: rig.cluster.bugs() > bugs, 30, "the bug is counted")
    rig.assert_is_served(case, key)


def poison(monkeypatch, owner, name, subject):
    """Make a method raise whenever what ``subject`` returns for its arguments mentions a poisoned key."""
    original = getattr(owner, name)

    def method(*arguments):
        if "poison" in repr(subject(*arguments)):
            raise Injected
        return original(*arguments)

    monkeypatch.setattr(owner, name, method)


@pytest.mark.parametrize("node", [0, 1], ids=["here", "forwarded"])
@pytest.mark.parametrize(
    ("name", "owner", "method", "subject"),
    [
        ("get from all", ReadOperation, "_evaluate", lambda read: read.key),
        ("conditional set", Operations, "apply", lambda _, update, route: update.request.key),
        ("increments", Operations, "apply", lambda _, update, route: update.request.key),
        ("sliced EXEC", Operations, "apply", lambda _, update, route: update.request.key),
        ("EVAL", Operations, "apply", lambda _, update, route: update.request.key),
        ("HTTP increment", Operations, "apply", lambda _, update, route: update.request.key),
        ("strong increments", KeyOperation, "apply", lambda operation, _: operation.request.key),
        ("LMOVE apart", Session, "_answer_round", lambda _, round_, *rest: round_.ask.requests),
        ("large set", Admission, "_admit", lambda _, flow, *rest: [message[2:3] for message in flow.backlog]),
    ],
)
def test_a_request_that_always_raises_spares_its_like_in_the_same_turn(
    rig, monkeypatch, node, name, owner, method, subject
):
    case, cluster = CASES[name], rig.cluster
    rig.calm()
    keys = [next(rig.keys[node]) + ending for ending in ("", "poison", "")]
    for key in keys:
        case.prepare(rig.links[node], key)
    monkeypatch.setattr(Orphans, "watch", lambda _: None)  # these are answered at once
    if name == "conditional set":  # a direct add applies no operation
        for server in cluster.servers:
            monkeypatch.setattr(server.node.direct_writes, "log", NoDirectWrites())
    poison(monkeypatch, owner, method, subject)
    bugs = cluster.bugs()
    with ExitStack() as stack:
        wires = [stack.enter_context(connect(cluster, case.protocol)) for _ in keys]
        requests = [case.request(key) for key in keys]
        cluster.call(lambda: [wire.send(sent) for wire, sent in zip(wires, requests, strict=True)])
        first, poisoned, last = [wire.outcome(30) for wire in wires]
    assert (first, last) == (DONE, DONE)
    is_program = name in ("sliced EXEC", "EVAL")  # which stores nothing before its end
    assert poisoned in ([REFUSED] if is_program else [UNCERTAIN, CLOSED])
    assert bugs < cluster.bugs() <= bugs + 4
    rig.assert_nothing_is_held()


@pytest.mark.parametrize("name", ["SET", "HTTP set", "increments"])
def test_a_write_whose_message_to_the_replicas_raises_is_uncertain(rig, monkeypatch, name):
    case, key = CASES[name], next(rig.keys[0]) + "poison"
    rig.calm()
    case.prepare(rig.links[0], key)
    monkeypatch.setattr(rig.cluster.servers[0].node.direct_writes, "log", NoDirectWrites())  # a flight has no group
    poison(monkeypatch, WriteGroup, "start", lambda group: [each[0].payload for each in group.gathered.values()])
    with connect(rig.cluster, case.protocol) as wire:
        assert wire.ask(case.request(key)) == UNCERTAIN
        rig.calm()
        assert wire.ask(case.request(next(rig.keys[0]))) == DONE
    rig.assert_nothing_is_held()


@pytest.mark.parametrize("method", ["prepare", "accepted", "_end", "close"])
@pytest.mark.parametrize("name", ["conditional set", "LMOVE", "sliced EXEC that reads"])
def test_a_ballot_that_a_bug_has_hit_releases_its_keys(rig, monkeypatch, name, method):
    case, key = CASES[name], next(rig.keys[0])
    rig.calm()
    case.prepare(rig.links[0], key)
    monkeypatch.setattr(
        rig.cluster.servers[0].node.direct_writes, "log", NoDirectWrites()
    )  # a direct add has no ballot
    bugs = rig.cluster.bugs()
    original, hit = getattr(Ballot, method), []

    def raise_until_given_up(ballot, *arguments, **options):
        if ballot.outcome is Outcome.UNKNOWN:
            return original(ballot, *arguments, **options)
        hit.append(ballot)
        raise Injected

    with monkeypatch.context() as patch, connect(rig.cluster, case.protocol) as wire:
        patch.setattr(Ballot, method, raise_until_given_up)
        wire.send(case.request(key))
        until(lambda: hit and rig.cluster.bugs() > bugs, 30, "the bug is counted")
        rig.assert_nothing_is_held()
    rig.assert_is_served(case, key)


def test_every_bug_is_counted_and_a_repeated_one_is_logged_once(monkeypatch):
    monkeypatch.setattr("dynacache.core.runtime.bugs.INTERVAL_S", 3_600)
    poison(monkeypatch, Session, "_start", lambda session, slot, name, plan: name)
    with threaded(1) as cluster:
        for _ in range(20):
            with Link(cluster.port("redis")) as link:
                assert error_of(link("poison")).startswith("UNCERTAIN internal error")
        assert b"dynacache_internal_errors_total 20.0" in exchange(cluster.port("http"), request("GET /metrics"))[2]
    (line,) = cluster.logged("message.failed")
    assert (line["level"], line["error"], "session.py:" in line["at"]) == ("error", "Injected()", True)
