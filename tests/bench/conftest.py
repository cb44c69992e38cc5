from tests.cli.conftest import command, fake_client, opened

__all__ = ["command", "fake_client", "opened"]
