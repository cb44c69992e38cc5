"""What a node measures about itself, in bounded memory: hot keys, misses, requests, latency and alerts.

Nothing here changes what a client is answered.
"""
