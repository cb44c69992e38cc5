"""What each invariant is called in reports."""

from typing import Final

NAMES: Final = {
    "I1": "no acknowledged write is lost",
    "I2": "replicas converge",
    "I3": "removed values never return",
    "I4": "siblings are bounded",
    "I5": "collections keep their members",
    "I6": "strong keys are linearizable",
    "I7": "sessions keep their guarantees",
    "I8": "failures are detected correctly",
    "I9": "ring changes finish",
    "I10": "memory and queues are bounded",
    "I11": "repair traffic is proportional",
    "I12": "staleness stays within its bound",
    "I13": "one loader runs per key",
    "I14": "versions are unique",
    "I15": "accounting is exact",
    "I16": "scans return each key once",
    "I17": "events arrive in order",
    "I18": "batches are atomic",
    "I19": "default levels apply",
    "I20": "reports are accurate",
    "I21": "reads see earlier writes",
    "I22": "disks keep what fsync promised",
    "I23": "keys in use rarely miss",
    "I24": "the first owner has each write",
    "I25": "transactions are serial",
    "I26": "Redis commands lose no job",
    "I27": "planned restarts fail no call",
    "I28": "scripts finish and run once",
    "I29": "one fault repeats no sum",
    "I30": "late writes undo nothing",
    "I31": "eviction brings no old value back",
    "I32": "a busy refusal is never applied",
    "I33": "a slow node delays only its keys",
    "I34": "writes to one slot keep their order",
    "I35": "a restart loses no expiry event",
    "I36": "a token is deleted exactly once",
    "I37": "updates survive a partition",
    "I38": "the oldest ghosts are forgotten",
    "I39": "the later TTL survives healing",
    "I40": "every zone sees each write",
    "I41": "a race has one winner",
    "I42": "a move wins once and loses nothing",
    "I43": "concurrent Redis clients get Redis's answers",
    "I44": "a write replaces what it has read",
    "P10": "no node raises an exception",
}


def titled(invariant: str) -> str:
    """Return an invariant's number with its name."""
    return f"{invariant} {NAMES.get(invariant, '')}".rstrip()
