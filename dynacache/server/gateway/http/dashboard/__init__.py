"""The web dashboard: its files in `static/`, and the route that explains a key."""
