"""Usage errors: one sentence each, with no secret in it.

Most messages come from cyclopts. Those that use its own terms, such as "unused tokens" or ``--key`` for a positional
argument, are reworded.
"""

import difflib
import re
from collections.abc import Sequence
from itertools import dropwhile
from typing import get_args

from cyclopts import (
    App,
    ArgumentCollection,
    CycloptsError,
    MissingArgumentError,
    UnknownCommandError,
    UnknownOptionError,
    UnusedCliTokensError,
)

from dynacache.cli.redis_commands import DIFFERENCES, EQUIVALENTS, option_advice, set_advice
from dynacache.common.parsing import redact
from dynacache.errors import InvalidOption

_MISSING = re.compile(r"parameter (?:--)?(\S+) requires an argument")
_GLOBAL_FLAGS = ("--help", "-h", "--version")
_MEANT = {
    "status": "cluster status",
    **{name: f"demo {name}" for name in ("up", "down", "kill", "pause", "resume", "partition", "heal")},
    "top": "stats --watch",
    **dict.fromkeys(("bigkeys", "memkeys", "du"), "scan --sizes"),
    "hotkeys": "hot",
}
"""Commands that are often typed without their group, or by the name that another tool has for them."""
_SECRET_OPTION = re.compile(r"(?i)(?:^-+|\.|^dynacache\w*_)(?:secret|password)(?![\w-])")


def check_global_flags(app: App, arguments: Sequence[str]) -> None:
    """Raise InvalidOption if a help or version flag may have been meant as an option or value of the command.

    cyclopts obeys these flags anywhere on the line and exits 0, so a script would take the command for done.
    """
    options = arguments[: arguments.index("--")] if "--" in arguments else arguments
    flags = [word for word in options if word in _GLOBAL_FLAGS]
    if not flags:
        return
    chain, apps, rest = app.parse_commands([word for word in arguments if word not in flags])
    if not rest:
        return
    declared = list(apps[-1].assemble_argument_collection()) if apps[-1].default_command else []
    for flag in flags:
        if arguments.index(flag) >= len(chain) and any(flag in each.names for each in declared):
            continue
        if flag != "--version" and flag == arguments[-1] and all(each.index is None for each in declared):
            continue
        hint = " A value that begins with - goes after --."
        if flag == "-h":
            hint += " The host is set with --server."
        elif flag == "--version" and any("--if-version" in each.names for each in declared):
            hint = " Did you mean --if-version?"
        elif flag == "--help":
            app.help_print(list(chain))
        raise InvalidOption(f"the command was not run: {flag} cannot be combined with other arguments.{hint}")


def check_integers(_: App, __: Sequence[str], arguments: ArgumentCollection) -> None:
    """Raise InvalidOption for a fraction given to an integer parameter, which cyclopts would round.

    This runs before conversion. It also drops a trailing ``.0``, so that large integers never pass through a float.
    """
    for argument in arguments:
        if argument.parameter.converter or not _holds_integers(argument.hint):
            continue
        for position, token in enumerate(argument.tokens):
            if whole := re.fullmatch(r"([+-]?[0-9_]+)\.0*", token.value):
                argument.tokens[position] = token.evolve(value=whole[1])
            elif re.fullmatch(r"\s*[+-]?[\d_]*\.[\d_eE+-]*\s*", token.value):
                name = token.keyword or argument.name.lstrip("-").upper()
                raise InvalidOption(f"{name}: got {token.value!r:.80}, expected an integer")


def _holds_integers(hint: object) -> bool:
    return hint is int or any(map(_holds_integers, get_args(hint)))


def describe_error(app: App, error: CycloptsError, arguments: Sequence[str]) -> str:
    """Describe a usage error. A line with secrets is parsed again with them masked, so no message can quote one."""
    masked = _masked(arguments)
    if masked == list(arguments):
        return _reworded(app, error, arguments)
    try:
        app.parse_args(masked, exit_on_error=False, print_error=False)
    except CycloptsError as masked_error:
        return _reworded(app, masked_error, masked)
    except InvalidOption as masked_error:
        return str(masked_error)
    return "--secret needs a value; write one that begins with - as --secret=VALUE"


def _masked(arguments: Sequence[str]) -> list[str]:
    """Mask URL secrets, and all words between a secret option and the next option: a secret may lack its quotes."""
    masked = []
    in_secret = needs_value = False
    for word in arguments:
        if needs_value or (in_secret and not word.startswith("-")):
            masked.append("***")
            needs_value = False
        elif found := _SECRET_OPTION.search(redact(word)):
            in_secret = True
            needs_value = found.end() == len(word)
            masked.append(word if needs_value else f"{found.string[: found.end()]}=***")
        else:
            masked.append(redact(word) if "://" in word else word)
            in_secret = False
    return masked


def _unknown_command(app: App, word: str) -> str:
    """For its own suggestions, cyclopts would import every group of commands."""
    name = word.lower()
    if name.startswith("-"):
        return f"expected a command, got {word.partition('=')[0]}. Only connection options and --output can precede it."
    if name in EQUIVALENTS:
        difference = f". {DIFFERENCES[name]}" if name in DIFFERENCES else ""
        return f"{word} is a Redis command; use `dynacache {EQUIVALENTS[name]}`{difference}"
    similar = [_MEANT[name]] if name in _MEANT else difflib.get_close_matches(name, _commands_of(app), n=1)
    suggestion = f" Did you mean `dynacache {similar[0]}`?" if similar else ""
    return f'Unknown command "{word}".{suggestion}'


def _commands_of(app: App) -> list[str]:
    return [name for name in app if not name.startswith("-")]


def _unknown_subcommand(app: App, arguments: Sequence[str]) -> str:
    """A group that also runs by itself, as `demo` does, takes a mistyped command for an argument."""
    _, apps, rest = app.parse_commands(list(arguments))
    commands = _commands_of(apps[-1])
    if not commands or not rest or rest[0].startswith("-"):
        return ""
    return f'Unknown command "{rest[0]}". Available commands: {", ".join(commands)}.'


def _server_advice(error: UnknownOptionError, arguments: Sequence[str]) -> str:
    """Name ``--server`` if the command has it, and the unknown option was meant to do its job."""
    if not any("--server" in argument.names for argument in error.argument_collection):
        return ""
    option = error.token.keyword or error.token.value
    return option_advice(list(dropwhile(lambda word: word.partition("=")[0] != option, arguments)))


def _reworded(app: App, error: CycloptsError, arguments: Sequence[str]) -> str:
    if isinstance(error, UnknownOptionError) and (advice := _server_advice(error, arguments)):
        return advice
    if isinstance(error, UnknownCommandError) and not error.command_chain:
        return option_advice(arguments) or _unknown_command(app, arguments[0])
    message = " ".join(str(error).split())
    if isinstance(error, UnusedCliTokensError):
        if unknown := _unknown_subcommand(app, arguments):
            return unknown
        unused = error.unused_tokens or ()
        advice = set_advice(unused) if arguments[0] == "set" else ""
        return f"unexpected arguments: {' '.join(unused)}{advice}"
    if isinstance(error, MissingArgumentError) and error.argument is not None and error.argument.index is not None:
        return _MISSING.sub(lambda found: f"needs {found[1].upper()}", message)
    if isinstance(error, UnknownOptionError) and not any(word.startswith("--") for word in arguments):
        return f"{message} A value that begins with - goes after --."
    return message
