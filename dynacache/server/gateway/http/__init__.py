"""The HTTP API, metrics and dashboard. A node imports this package only if HTTP is on."""
