"""Load generators that speak the wire protocol or RESP directly, to leave the CPU to the servers."""
