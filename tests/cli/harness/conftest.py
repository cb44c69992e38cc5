from tests.cli.conftest import command, fake_client, opened, use_client

__all__ = ["command", "fake_client", "opened", "use_client"]
