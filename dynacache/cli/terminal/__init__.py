"""Tables and prose that fit a terminal. The command line and the simulator share them."""
