"""One module per group of commands. `dynacache.cli.app` registers them."""
