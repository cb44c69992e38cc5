"""Every clause of every sentence in a report is borne out by the rows of its diagram."""

import re

import pytest

from sim.play import command
from sim.play.timeline import recording_of, shown_calls
from sim.report.calls import Flaw, by_subject
from sim.report.recording import Fate
from sim.report.timeline import Kind, rows_of
from tests.sim.play.scenarios import SPLIT, played

WIDE = """
nodes = 12
duration = 8
load = { keys = 12, rate = 10 }

[[fault]]
at = 1
duration = 6
partition = [["n1", "n2", "n3", "a"], ["n4", "n5", "n6", "n7", "n8", "n9", "n10", "n11", "n12", "b"]]
"""
ROUNDING_S = 0.0006
WRITE = r"(?:n\d+'s write of )?(v\d+|the delete|the invalidation of tag \S+)"
TIME = r"(-?[\d.]+) s"
MISSING = rf"{WRITE} from {TIME}: (.+?)(?:, and the hint for (\w+) was still on (\w+))?"


def clause(pattern):
    def mark(method):
        method.pattern = pattern
        return method

    return mark


def articles_in(text):
    spans = re.findall(r"(\d+)(?:-(\d+))?", text)
    return {number for first, last in spans for number in range(int(first), int(last or first) + 1)}


class Sentence:
    """Has a method for each kind of clause, which gets the groups of its pattern."""

    def __init__(self, recording, subject, rows, row):
        self.subject = subject
        self.recording = recording
        self.rows = rows
        self.row = row

    def check(self, text, *methods):
        for method in methods:
            if found := re.fullmatch(method.pattern, text):
                return method(*found.groups())
        pytest.fail(f"no check for: {text}")

    def at(self, time):
        return float(time) + self.recording.zero_s

    def on(self, host, kind, begin_s=float("-inf"), end_s=float("inf")):
        rows = (row for row in self.rows if row.kind is kind and host in row.hosts)
        return [row for row in rows if begin_s <= row.moment.at_s <= end_s]

    def sent(self, source, target):
        """Return the messages since the write."""
        return [row for row in self.on(source, Kind.MESSAGE, self.written_s - ROUNDING_S) if row.target == target]

    @clause(rf"(\w+) answered alone, and did not have {MISSING}")
    def alone(self, node, *missing):
        self.lacks(node, self.row.call.begin_s, *missing)

    @clause(rf"(\w+) heard only from (.+), and (?:neither|none of them) had {MISSING}")
    def together(self, node, others, *missing):
        self.lacks(node, self.row.call.begin_s, *missing)
        for other in others.split(" and "):
            answers = self.on(other, Kind.MESSAGE, self.row.call.begin_s, self.row.call.end_s)
            assert [row for row in answers if row.target == node and row.is_answer]

    @clause(rf"(\w+) held {WRITE} and {WRITE} as siblings, and .+")
    def outvoted(self, node, winner, loser):
        rows = (row for kind in (Kind.REPLICA, Kind.HINT) for row in self.on(node, kind, end_s=self.row.call.end_s))
        assert [row for row in rows if re.search(rf": {name(winner)} .*sibling {name(loser)} ", row.text)]

    @clause(rf"(\w+) coordinated {WRITE} at {TIME} without having {MISSING}")
    def conflict(self, node, later, time, earlier, *missing):
        assert {name(later), name(earlier)} <= set(re.findall(r"(\w+) {", self.row.text))
        assert node in self.first_to_have(later, self.at(time))
        self.lacks(node, self.at(time) - ROUNDING_S, earlier, *missing)

    @clause(rf"\w+ coordinated {WRITE} at \S+ s and left {WRITE} beside it, because its writer.*")
    def unread(self, later, earlier):
        assert {name(later), name(earlier)} <= set(re.findall(r"(\w+) {", self.row.text))

    @clause(r"\w+ read the siblings (.+)\. It merged them, added article (\d+) and wrote (\w+) \((.+)\)")
    def merge(self, read, article, value, content):
        siblings = dict(re.findall(r"(v\d+) \((.+?)\)", read))
        before = [row for row in self.rows if row.moment < self.row.moment]
        assert siblings.keys() <= {each for row in before for each in row.values}
        assert [row for row in before if value in row.values and siblings.keys().isdisjoint(row.values)]
        assert articles_in(content) == {int(article)}.union(*map(articles_in, siblings.values()))

    def first_to_have(self, write, at_s):
        """Return the nodes that show a write at its time."""
        nearby = (row for row in self.rows if abs(row.moment.at_s - at_s) < ROUNDING_S and not row.call)
        is_shown = re.compile(rf"\b({name(write)}|{write}|a delete)\b").search
        return {host for row in nearby for host in row.hosts if is_shown(row.text)}

    def lacks(self, node, until_s, write, time, cause, hint_for, holder):
        self.node = node
        self.write = write
        self.written_s = self.at(time)
        self.until_s = until_s
        self.coordinators = self.first_to_have(write, self.written_s)
        assert self.coordinators or self.written_s < self.recording.begin_s
        if (held := self.on(node, Kind.REPLICA, end_s=until_s)[-1:]) and f"write of {write} " not in self.row.why:
            held += self.on(node, Kind.REPLICA, until_s, until_s + 2 * ROUNDING_S)
            assert [row for row in held if write not in row.values]
        causes = (self.cut_off, self.away, self.unsent, self.undelivered, self.held_back, self.removed, self.stand_in)
        self.check(cause, *causes)
        if holder:
            assert hint_for == node
            self.holds_the_hint(holder)

    def holds_the_hint(self, holder):
        since = (row for row in self.rows if self.written_s - ROUNDING_S <= row.moment.at_s <= self.row.moment.at_s)
        hints = [row for row in since if row.kind is Kind.HINT and row.text.startswith(f"hint for {self.node}:")]
        given = [row.hosts[0] for row in hints if re.search(rf" {name(self.write)} ", row.text)]
        assert holder in given[:1] or holder in self.coordinators
        own = [row for row in self.on(holder, Kind.HINT) if row.text.startswith(f"hint for {self.node}:")]
        earlier = [row for row in own if row.moment.at_s <= self.until_s][-1:]
        meanwhile = [row for row in own if self.until_s < row.moment.at_s <= self.row.moment.at_s]
        assert [row for row in earlier + meanwhile if row.label != "hint gone"]

    def believed(self, coordinator, node, state):
        assert (coordinator in self.coordinators, node) == (True, self.node)
        gossip = self.on(coordinator, Kind.GOSSIP, end_s=self.written_s + ROUNDING_S)
        states = [row.label.split()[1] for row in gossip if row.label.split()[0] == node]
        assert state is None or states[-1:] == [state] or node not in self.recording.owners(self.subject)

    @clause(r"(\w+) coordinated it while cut off from (\w+)(?:, which it saw as (\w+))?")
    def cut_off(self, coordinator, node, state):
        self.believed(coordinator, node, state)
        assert [each for each in self.recording.faults if each.begin.at_s <= self.written_s <= each.end.at_s]

    @clause(r"(\w+) coordinated it without a message to (\w+), which it (?:saw as (\w+)|took for unreachable)")
    def unsent(self, coordinator, node, state):
        self.believed(coordinator, node, state)
        assert [row for row in self.sent(coordinator, node) if row.moment.at_s < self.written_s + ROUNDING_S] == []

    @clause(r"(\w+) coordinated it while (\w+) was (\w+)")
    def away(self, coordinator, node, condition):
        self.believed(coordinator, node, None)
        assert self.on(node, Kind.PROCESS, end_s=self.written_s)[-1].label == condition

    @clause(r"(the network partition dropped )?the message from (\w+) to (\w+)( was lost with .+| was still on .+)?")
    def undelivered(self, partition, source, target, rest):
        fate = Fate.DROPPED if partition else Fate.LOST if "lost" in rest else Fate.DELIVERED
        assert target == self.node
        assert [row for row in self.sent(source, target) if row.fate is fate]

    @clause(rf"the network partition held the message from (\w+) to (\w+) back until {TIME}")
    def held_back(self, source, target, time):
        arrivals = [row for row in self.sent(source, target) if row.text.endswith("late)")]
        assert target == self.node
        assert [row for row in arrivals if abs(row.moment.at_s - self.at(time)) < ROUNDING_S]

    @clause(rf"(\w+) had stored it, but its replica (?:was )?(.+) at {TIME}")
    def removed(self, node, how, time):
        rows = self.on(node, Kind.REPLICA, self.at(time) - ROUNDING_S, self.at(time) + ROUNDING_S)
        assert [row for row in rows if how in row.text]

    @clause(r"(\w+) is not an owner of the key, and the network partition cut it off from (.+)")
    def stand_in(self, node, owners):
        assert node == self.node
        assert node not in self.recording.owners(self.subject)
        assert set(owners.split(", ")) <= set(self.recording.owners(self.subject))


def name(write):
    return "deleted" if write == "the delete" else write


def sentences_of(run):
    """Check all sentences of a run, and return them."""
    recording = recording_of(run)
    shown = shown_calls(run)
    calls = by_subject(shown.values())
    texts = []
    for subject in (each for each in calls if isinstance(each, bytes)):
        rows = rows_of(recording, subject, calls)
        for row in rows:
            for text in re.findall(r"(.+?)\.(?: (?!It merged)|$)", row.why):
                each = Sentence(recording, subject, rows, row)
                each.check(text, each.alone, each.together, each.outvoted, each.conflict, each.unread, each.merge)
                texts.append(f"{text}.")
    explained = [call for call in shown.values() if {Flaw.STALE, Flaw.MISSED, Flaw.CONFLICT} & set(call.flaws)]
    assert [call for call in explained if call.why not in texts] == []
    return texts


def test_a_small_partition():
    assert [each for each in sentences_of(played(SPLIT, records=True)) if "the hint for" in each]


@pytest.mark.slow
def test_a_client_that_is_cut_off_from_all_owners():
    assert [each for each in sentences_of(played(WIDE, records=True)) if "the network partition cut it off" in each]


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, 2, 3])
@pytest.mark.parametrize("example", command.examples())
def test_every_example(example, seed):
    run = played(command.examples()[example], seed, records=True)
    assert sentences_of(run) or not (run.hidden or run.reads.stale)
