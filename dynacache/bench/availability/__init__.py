"""Availability under load: scaling, node restarts, and a full cluster with a node down."""
