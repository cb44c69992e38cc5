"""Failure detection and membership: SWIM with Lifeguard. ``core.Swim`` is the state machine."""
