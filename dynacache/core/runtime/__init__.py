"""What every part of a node uses: the turn, timers, jobs, routes and links to peers."""
