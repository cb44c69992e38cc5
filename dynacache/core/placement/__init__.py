"""The rules for changing the member table. ``common.placement`` computes the owners from it."""
