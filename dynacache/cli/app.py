"""The command tree, and the entry point that turns errors into one line and an exit code.

Command groups are registered by import path and loaded only when they run. Modules with top-level commands are always
loaded, so they import the client, the node and Trio only inside functions.
"""

from collections.abc import Sequence
from typing import Any

from cyclopts import App, CycloptsError, Group

from dynacache.cli.command_line import normalized
from dynacache.cli.commands import atomic, channels, diagnostics, explain, invalidate, keys, misses, scan, serve, stats
from dynacache.cli.output import print_error, print_message
from dynacache.cli.usage import check_global_flags, check_integers, describe_error
from dynacache.errors import DynacacheError

_EXIT_USAGE = 2
_EXIT_INTERRUPTED = 130
_COMMANDS = "dynacache.cli.commands"
_SECTIONS: dict[str, dict[str, Any]] = {
    "Server": {
        "serve": serve.serve,
        "demo": (
            "dynacache.cli.demo.commands:app",
            "Run a local cluster through a node failure, or break one by hand.",
        ),
    },
    "Keys and values": {
        "get": keys.get,
        "set": keys.set_value,
        "delete": keys.delete,
        "exists": keys.exists,
        "get-many mget": keys.get_many,
        "fetch": keys.fetch,
        "increment": keys.increment,
        "append": keys.append,
        "length": keys.length,
        "range": keys.substring,
        "atomic": atomic.atomic,
        "scan": scan.scan,
        "watch": scan.watch,
    },
    "Expiry and invalidation": {
        "ttl": keys.ttl,
        "touch": keys.touch,
        "persist": keys.persist,
        "invalidate": invalidate.app,
        "flush": invalidate.flush,
    },
    "Pub/sub": {"publish": channels.publish, "listen": channels.listen},
    "Collections": {
        "hash": (f"{_COMMANDS}.collections:hash_group", "Hashes: maps from fields to values."),
        "list": (f"{_COMMANDS}.collections:list_group", "Lists, for queues and stacks."),
        "set-of": (f"{_COMMANDS}.collections:set_of", "Sets of unique members."),
        "sorted-set": (f"{_COMMANDS}.collections:sorted_set", "Sorted sets: members ordered by score."),
        "counter": (f"{_COMMANDS}.collections:counter", "Counters."),
        "bitmap": (f"{_COMMANDS}.collections:bitmap", "Compressed bitmaps."),
        "hyperloglog": (f"{_COMMANDS}.collections:hyperloglog", "HyperLogLogs: approximate counts of distinct items."),
    },
    "Administration": {
        "cluster": (f"{_COMMANDS}.cluster:app", "Inspect the cluster, and add or remove nodes."),
        "namespaces": (f"{_COMMANDS}.namespaces:app", "Inspect and configure namespaces."),
        "strong": (f"{_COMMANDS}.strong:app", "Inspect or reset the nodes that store strong namespaces and locks."),
        "tokens": (f"{_COMMANDS}.tokens:app", "Create, list and revoke access tokens."),
        "tls": (f"{_COMMANDS}.tls:app", "Create a private certificate authority and certificates."),
        "repair": (f"{_COMMANDS}.repair:repair", "Start or inspect anti-entropy repair."),
        "hints": (f"{_COMMANDS}.repair:hints", "Inspect hinted handoff: writes kept for unreachable nodes."),
        "handoff": (f"{_COMMANDS}.repair:handoff", "Inspect or throttle state transfer between nodes."),
        "backup": (f"{_COMMANDS}.backup:app", "Back up the cluster to a folder or S3, and restore it."),
        "import": (f"{_COMMANDS}.importing:import_redis", "Copy the keys of a Redis server into the cluster."),
    },
    "Diagnostics": {
        "ping": diagnostics.ping,
        "ready": diagnostics.ready,
        "alerts": diagnostics.alerts,
        "stats": stats.stats,
        "misses": misses.misses,
        "hot": diagnostics.hot,
        "slowlog": (f"{_COMMANDS}.slowlog:slowlog", "Show the latest slow requests of all nodes, with their clients."),
        "explain": explain.explain,
    },
    "Testing": {
        "bench": ("dynacache.cli.bench.command:bench", "Run benchmarks; by default, throughput and latency."),
        "sim": ("dynacache.simulator.cli:app", "Play network partitions and other faults in a simulated cluster."),
    },
}
"""The sections of ``--help``. A command is a function, an App, or an import path with its summary."""


def _build_app() -> App:
    root = App(
        name="dynacache",
        help="A distributed, replicated in-memory cache.\n\nExit codes: 0 success, 1 other failure, 2 invalid usage,"
        " 3 not found or condition not met, 4 unavailable, 5 outcome unknown.",
        suppress_keyboard_interrupt=False,
        config=check_integers,
    )
    for title, commands in _SECTIONS.items():
        group = Group.create_ordered(title)
        for position, (name, command) in enumerate(commands.items()):
            if isinstance(command, App):
                command.group = group
                command.sort_key = position
                root.command(command)
            elif isinstance(command, tuple):
                root.command(command[0], name=name, help=command[1], group=group, sort_key=position)
            else:
                root.command(command, name=name.split(), group=group, sort_key=position)
    root["--help"].group = root["--version"].group = Group.create_ordered("Options")
    return root


app = _build_app()


def run(arguments: Sequence[str]) -> int:
    """Run one command line and return its exit code."""
    try:
        arguments = normalized(app, arguments)
        check_global_flags(app, arguments)
        code = app(list(arguments), exit_on_error=False, print_error=False, result_action="return_value")
    except CycloptsError as error:
        print_message(f"dynacache: {describe_error(app, error, arguments)} (see --help)")
        return _EXIT_USAGE
    except BrokenPipeError:
        return 1
    except (DynacacheError, OSError, ValueError) as error:
        return print_error(error)
    except KeyboardInterrupt:
        return _EXIT_INTERRUPTED
    return code if isinstance(code, int) else 0
