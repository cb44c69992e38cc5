"""Shows a recorded run, as the text timeline of a key or as an HTML page.

``recording`` holds the facts: ``messages`` from the network, and ``replicas`` from the stores. ``causes`` explains
stale reads and conflicts from them, ``timeline`` puts everything about one key in order, and ``page`` packs that into
a file.
"""
