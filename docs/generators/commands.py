"""The lists of the command line: its commands, its connection options and its exit codes."""

import inspect
import typing
from collections.abc import Iterator

from cyclopts import App, Parameter

from docs.generators.text import field_docs, markdown, table
from dynacache import errors
from dynacache.cli.app import app
from dynacache.cli.connection import Connection, KeyConnection
from dynacache.cli.demo.commands import app as demo_app


def _commands_of(group: App) -> dict[str, App]:
    """Return the commands by name, without flags and aliases."""
    found: dict[str, App] = {}
    for name in group:
        if not name.startswith("-") and all(group[name] is not other for other in found.values()):
            found[name] = group[name]
    return found


def commands() -> Iterator[str]:
    """Yield the commands in the groups of ``--help``."""
    groups: dict[str, list[str]] = {}
    for name, command in _commands_of(app).items():
        groups.setdefault(command.group[0].name, []).append(f"`{name}`")
    yield from table(["Group", "Commands"], [[group, ", ".join(names)] for group, names in groups.items()])


def demo_commands() -> Iterator[str]:
    """Yield the help of each command of the demo cluster, without its parameters."""
    rows = []
    for name, command in _commands_of(demo_app).items():
        description = inspect.getdoc(command.default_command).partition("\n\nParameters")[0]
        rows.append([f"`{name}`", " ".join(markdown(description))])
    yield from table(["`dynacache demo`", "Effect"], rows)


def connection_options() -> Iterator[str]:
    """Yield each flag with its help and its environment variable."""
    annotations = typing.get_type_hints(KeyConnection, include_extras=True)
    rows = []
    for name, text in (field_docs(Connection) | field_docs(KeyConnection)).items():
        parameters = [each for each in typing.get_args(annotations[name]) if isinstance(each, Parameter)]
        if any(each.parse is False for each in parameters):
            continue
        variables = [f"Variable: {variable}." for each in parameters for variable in each.env_var or ()]
        rows.append([f"`--{name.replace('_', '-')}`", " ".join([text, *variables])])
    yield from table(["Flag", "Meaning"], rows)


def exit_codes() -> Iterator[str]:
    """Yield the errors that have another exit code than their base class."""
    classes = [each for each in vars(errors).values() if inspect.isclass(each) and "exit_code" in vars(each)]
    classes.remove(errors.DynacacheError)
    classes.sort(key=lambda error: error.exit_code)
    rows = [[str(error.exit_code), markdown(error.__doc__)[0], f"`{error.__name__}`"] for error in classes]
    yield from table(["Code", "Meaning", "Error"], rows)


LISTS = {
    "commands": commands,
    "demo-commands": demo_commands,
    "connection-options": connection_options,
    "exit-codes": exit_codes,
}
