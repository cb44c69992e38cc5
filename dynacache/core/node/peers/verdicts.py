"""Decides whether gossip that a member is dead or stopped marks its link as down. A connection outranks a rumor.

This node takes over the keys of a peer that is down. If the peer is in fact serving, both coordinate those keys.
Without votes, a conditional write can then have two winners. Gossip is wrong in that way after two ordinary events:

- Several nodes return together. The news that a member has stopped can arrive after its next process has connected.
- A network partition heals. Each side has declared the other dead, and spreads those verdicts until they are refuted.

Delete this rule together with protocol version 12. With ``features.VOTES``, no case of the sweep is worse without it.
"""

from typing import Final

from dynacache.common.placement.table import MemberEntry
from dynacache.core.cluster.swim.state import Liveness, Member
from dynacache.core.runtime.links import Link

ANSWER_VALID_S: Final = 3.0
"""How long the answer to a ping outranks a verdict: longer than a link stays unchecked, shorter than a suspicion."""


def is_declared_down(member: Member) -> bool:
    """Return whether gossip says that a member is dead or stopped."""
    return member.state in (Liveness.DEAD, Liveness.LEFT)


def is_contradicted(member: Member, entry: MemberEntry | None, link: Link, now_s: float) -> bool:
    """Return whether the link to a member shows that the verdict on it is wrong or out of date."""
    is_about_earlier_process = entry is not None and member.generation < entry.generation
    if is_about_earlier_process and link.connection:
        return True
    return member.state is Liveness.DEAD and _has_just_answered(link, now_s)


def _has_just_answered(link: Link, now_s: float) -> bool:
    is_recent = now_s < link.answered_s + ANSWER_VALID_S
    return is_recent and link.usable() and not link.health.is_late
