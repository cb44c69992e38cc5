"""What a seed draws: options, namespace settings and node configuration."""
