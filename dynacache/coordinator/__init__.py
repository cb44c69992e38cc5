"""Client requests at the node that coordinates them, and the replica's side of each."""
