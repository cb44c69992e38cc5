"""Tools for maintainers: planted bugs, the model of ring changes, and studies of scale and cost."""
