"""The admin interface of a node: commands change it, reports describe it."""
