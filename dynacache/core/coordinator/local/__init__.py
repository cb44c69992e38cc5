"""This node's own data, and the locks that transactions hold on its keys."""
