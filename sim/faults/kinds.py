"""The table of faults, for seeds, scenario files, the pytest fixture and the manual."""

from typing import Final, NamedTuple


class Kind(NamedTuple):
    """One kind of fault."""

    arguments: tuple[str, ...]
    effect: str
    """What happens, with a placeholder for each argument except its length."""

    @property
    def length(self) -> str | None:
        """The argument that says how long it lasts, unless it is over at once."""
        return next((name for name in ("duration_s", "down_s") if name in self.arguments), None)


CHOSEN: Final = {
    "partition": Kind(("sides", "duration_s"), "a network partition separates {sides}"),
    "unplug": Kind(("node", "down_s"), "{node} loses power, so it closes no connection"),
}
"""No seed draws these."""

DRAWN: Final = {
    "cut": Kind(("sources", "targets", "duration_s"), "packets from {sources} to {targets} are lost"),
    "split": Kind(("side", "duration_s"), "a network partition separates {side} from the rest"),
    "isolate": Kind(("node", "duration_s"), "{node} is cut off from all nodes and clients"),
    "loss": Kind(("rate", "duration_s"), "{rate} of all packets are lost, which delays connections"),
    "duplicate": Kind(("rate", "duration_s"), "{rate} of all datagrams arrive twice"),
    "reorder": Kind(("rate", "duration_s"), "{rate} of all datagrams arrive late"),
    "corrupt": Kind(("rate", "duration_s"), "{rate} of all datagrams and frame headers are damaged"),
    "delay": Kind(("node", "extra_s", "duration_s"), "messages to and from {node} take {extra_s} longer"),
    "reset": Kind(("first", "second"), "the connections between {first} and {second} break"),
    "pause": Kind(("node", "duration_s"), "{node} is paused"),
    "slow": Kind(("node", "factor_s", "duration_s"), "{node} takes {factor_s} for each batch of work"),
    "crash": Kind(("node", "down_s"), "{node} is killed"),
    "stop": Kind(("node", "within_s", "down_s"), "{node} stops gracefully within {within_s}"),
    "drain": Kind(("node", "duration_s"), "{node} is drained"),
    "join": Kind(("node",), "the new node {node} joins the ring"),
    "leave": Kind(("node", "down_s"), "{node} leaves the ring"),
    "remove": Kind(("node", "after_s", "down_s"), "{node} is killed, and its removal is requested {after_s} later"),
    "wipe": Kind(("nodes", "apart_s", "down_s"), "{nodes} are killed {apart_s} apart, and lose their disks"),
    "standstill": Kind(("nodes", "duration_s"), "{nodes} are paused together"),
    "blackout": Kind(("duration_s",), "no node reaches another, but clients reach them all"),
    "clock_wrong": Kind(("node", "offset_ms", "duration_s"), "the clock of {node} is wrong by {offset_ms}"),
    "repair_now": Kind(("node",), "{node} starts a full repair"),
    "upgrade": Kind(("node",), "{node} switches to the newest protocol version"),
    "clock_offset": Kind(("node", "offset_ms", "duration_s"), "the clock of {node} jumps by {offset_ms}"),
    "clock_drift": Kind(
        ("node", "parts_per_million", "duration_s"), "the clock of {node} drifts by {parts_per_million}"
    ),
    "memory": Kind(("node", "limit_bytes", "duration_s"), "the store of {node} is limited to {limit_bytes}"),
}

OF_DISKS: Final = {
    "power": Kind(("down_s",), "all nodes lose power, and each returns at a time of its own"),
    "disk_full": Kind(("node", "duration_s"), "the disk of {node} is full"),
    "disk_error": Kind(("node", "duration_s"), "syncs fail on the disk of {node}"),
    "disk_slow": Kind(("node", "extra_s", "duration_s"), "writes to the disk of {node} take {extra_s} longer"),
    "disk_damage": Kind(("node", "down_s"), "{node} is killed, and loses a byte or a file of its disk"),
}
"""Seeds draw these in runs with data directories."""

KINDS: Final = CHOSEN | DRAWN | OF_DISKS

ALIASES: Final = {"kill": "crash"}
"""Other names that users may give."""

KILLING: Final = frozenset({"crash", "unplug", "stop", "remove", "wipe", "power", "disk_damage"})
"""These end a process, whose memory is lost."""


def short_name(argument: str) -> str:
    """Return the name of an argument without its unit, for values such as ``"30s"`` that have their own."""
    if argument == "down_s":
        return "duration"
    return argument.removesuffix("_s").removesuffix("_ms").removesuffix("_bytes")
