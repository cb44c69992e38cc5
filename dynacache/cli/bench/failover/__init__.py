"""What one failing host of three costs an application, on dynacache, Redis Sentinel and Redis Cluster."""
