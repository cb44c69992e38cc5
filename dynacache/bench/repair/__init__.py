"""The traffic and CPU cost of anti-entropy."""
