"""Turn a function into a command that talks to a cluster.

The function takes a `Context` and its own arguments, and returns a `Result`. Its signature defines the options and its
docstring the help. The decorator adds the connection options and ``--output``, and prints the result.
"""

import contextlib
import functools
import inspect
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, cast

import attrs

from dynacache.cli.connection import Connection, KeyConnection, in_session, open_client
from dynacache.cli.options import OutputOption
from dynacache.cli.output import Output, Result, show

if TYPE_CHECKING:
    from dynacache.client.io.blocking.client import Client


@attrs.define
class Context:
    """What a running command has access to."""

    connection: Connection
    output: Output
    _stack: contextlib.ExitStack

    @functools.cached_property
    def client(self) -> "Client":
        """The client, in the selected namespace and session. Connects on first use, so check arguments before."""
        client: Any = self._stack.enter_context(contextlib.closing(open_client(self.connection.resolved())))
        if self.namespace:
            client = client.namespace(self.namespace)
        if isinstance(self.connection, KeyConnection) and self.connection.session is not None:
            client = self._stack.enter_context(in_session(client, self.connection.session))
        return cast("Client", client)

    @property
    def namespace(self) -> str:
        """The selected namespace; empty for the default namespace."""
        return self.connection.namespace_name if isinstance(self.connection, KeyConnection) else ""


def key_command(function: Callable[..., Result]) -> Callable[..., int]:
    """Make a command that operates on keys. It also takes ``--namespace`` and ``--session``."""
    return _command(function, KeyConnection())


def cluster_command(function: Callable[..., Result]) -> Callable[..., int]:
    """Make a command that operates on the cluster as a whole."""
    return _command(function, Connection())


def _command(function: Callable[..., Result], default: Connection) -> Callable[..., int]:
    @functools.wraps(function, assigned=("__module__", "__name__", "__doc__"))
    def command(*arguments: Any, connection: Connection = default, output: Output = "table", **options: Any) -> int:
        with contextlib.ExitStack() as stack:
            result = function(Context(connection, output, stack), *arguments, **options)
        return show(result, output)

    _, *parameters = inspect.signature(function).parameters.values()
    for name, annotation, value in (("connection", type(default), default), ("output", OutputOption, "table")):
        parameters.append(inspect.Parameter(name, inspect.Parameter.KEYWORD_ONLY, annotation=annotation, default=value))
    command.__signature__ = inspect.Signature(parameters)  # type: ignore[attr-defined]
    command.__annotations__ = {each.name: each.annotation for each in parameters}
    return command
