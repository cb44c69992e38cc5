"""The Redis protocol (RESP). Only `service`, `connections` and `subscriptions` do I/O."""
