"""Runs one application through a cluster's ordinary life on two releases, and compares all that a user can see.

No fault is expected or excused: the old release sets the standard. Each side has its own compiled nodes and its own
Python client. A run takes about four minutes. If a row is worse, both sides run again, and the row counts if it is
worse in both new runs than in both old ones. It then needs a line in the changelog, which `accepted.py` quotes.

`rows.py` has the margins for noise. A row that is marked `?` is worse within them.

Exits with 0 if nothing else is worse, 1 if something is, and 2 if this machine cannot run it.
"""

import argparse
import itertools
import json
import os
import sys
import tempfile
from pathlib import Path

from dynacache.cli.harness.network_lab import NamespacesRefused
from dynacache.cli.harness.processes import StartFailed, terminate_as_exit
from tests.acceptance.releases import PREVIOUS, RELEASES, NotInHistory
from tests.compare import accepted, life
from tests.compare.builds import CHECKOUT, Builds
from tests.compare.rows import Row
from tests.compare.verdict import Mark, compare


def say(line):
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


def runs_of(release, builds, folder, side):
    """Yield the rows of one run after another. Those that the folder has are not run again."""
    for number in itertools.count(1):
        path = folder / f"{release}-{side}-{number}.json"
        if not path.exists():
            say(f"Run {number} of {release}")
            rows = life.run(builds.source_of(release), builds.oldest_redis_py, say)
            path.write_text(json.dumps({str(row): value for row, value in rows.items()}, indent=0))
        yield {Row.parse(text): value for text, value in json.loads(path.read_text()).items()}


def unexplained(differences):
    return [each for each in differences if each.mark is Mark.WORSE and not accepted.line_for(each.row)]


def run(arguments, scratch):
    """Return whether nothing is worse without a line in the changelog."""
    builds = Builds(scratch)
    folder = arguments.keep or scratch
    folder.mkdir(parents=True, exist_ok=True)
    old_runs = runs_of(arguments.old, builds, folder, "old")
    new_runs = runs_of(arguments.new, builds, folder, "new")
    old = [next(old_runs)]
    new = [next(new_runs)]
    if unexplained(compare(old, new)):
        old.append(next(old_runs))
        new.append(next(new_runs))
    differences = compare(old, new)
    say(f"{arguments.old:>16}{arguments.new:>10}")
    for each in differences:
        if each.mark is not Mark.ALIKE or (arguments.all and each.old + each.new):
            say(each)
        if each.mark is Mark.WORSE and (line := accepted.line_for(each.row)):
            say(f"{'':28}The changelog says: {line}")
    worse = unexplained(differences)
    say(f"{'FAILED' if worse else 'PASSED'}: {len(worse)} of {len(differences)} rows are worse without an explanation")
    return not worse


def main():
    parser = argparse.ArgumentParser("just compare", description=__doc__)
    sides = {"nargs": "?", "choices": [*RELEASES, CHECKOUT]}
    parser.add_argument("old", **sides, default=PREVIOUS, metavar="OLD", help="a release; the default is %(default)s")
    parser.add_argument("new", **sides, default=CHECKOUT, metavar="NEW", help="another, or by default %(default)s")
    parser.add_argument("--keep", type=Path, metavar="FOLDER", help="keep the runs there, and use those that it has")
    parser.add_argument("--all", action="store_true", help="also print the rows that are alike")
    arguments = parser.parse_args()
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # or every start of a node takes seconds longer
    with terminate_as_exit(), tempfile.TemporaryDirectory() as scratch:
        try:
            return 0 if run(arguments, Path(scratch)) else 1
        except (NamespacesRefused, NotInHistory) as missing:
            say(f"The comparison needs root, iproute2 and the Git history: {missing}")
            return 2
        except StartFailed as failure:
            say(f"FAILED: {failure}")
            return 1


if __name__ == "__main__":
    sys.exit(main())
