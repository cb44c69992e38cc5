# Recipes for people and for CI. docs/contributing.md says which of them CI runs.
# A `just` installed in a virtual environment (from PyPI as rust-just) uses the Python beside it.

just := quote(just_executable())
beside := parent_directory(just_executable()) / "python"
local := justfile_directory() / ".venv/bin/python"
python := env("PYTHON", if path_exists(beside) == "true" { beside } else if path_exists(local) == "true" { local } else { "python3" })

# List the recipes.
default:
    @just --list

# Make .venv with the pinned packages and the project in it.
setup:
    python3 -m venv .venv
    .venv/bin/python -m pip install --quiet --constraint .ci/constraints.txt --editable '.[dev]'

# Compile the modules whose source has changed. Until then, the checkout runs as pure Python.
build *arguments:
    {{python}} -m dynacache.common.extensions {{arguments}}

# Build the source distribution, the pure wheel and a compiled wheel for this platform. Needs the extra `dist`.
dist folder="dist":
    #!/bin/sh -e
    DYNACACHE_COMPILED=0 {{python}} -m build --outdir {{quote(folder)}}
    compiled=$(mktemp -d)
    trap 'rm -r "$compiled"' EXIT
    DYNACACHE_COMPILED=1 {{python}} -m build --wheel --outdir "$compiled"
    if [ {{os()}} = linux ]; then
        export PATH="$({{python}} -c 'import sysconfig; print(sysconfig.get_path("scripts"))'):$PATH" # for patchelf
        {{python}} -m auditwheel repair --wheel-dir {{quote(folder)}} "$compiled"/*.whl
    else
        cp "$compiled"/*.whl {{quote(folder)}}
    fi

# Format the code and sort its imports.
fmt:
    {{python}} -m ruff check --select I --fix --quiet .
    {{python}} -m ruff format .

# Fail where `just fmt` would change something.
fmt-check:
    {{python}} -m ruff format --check .

lint:
    {{python}} -m ruff check .

# Check the types. Arguments go to mypy (`just types --platform darwin`).
types *arguments:
    {{python}} -m mypy {{arguments}}

# A first try: ruff, the fast tests of every package, three real nodes and a few seeds. Needs only the extra `smoke`.
smoke: (each "fmt-check lint")
    {{pytest}} -m smoke --quiet --numprocesses auto --maxprocesses 4 --dist loadfile -p no:hypothesispytest
    {{python}} -m dynacache demo --nodes 3 --seconds 9 --rate 300
    {{python}} -m sim run --seeds 4 --nodes 3 --duration-s 10 --brief
    @echo
    @echo "All checks passed:"
    @echo "  Formatting, lint and the fast tests of every package."
    @echo "  Three real nodes served every request through a crash, and kept every acknowledged write."
    @echo "  Four simulated clusters kept their guarantees under random faults."

# Tests that open sockets or start processes.
outside := "tests/cli tests/processes tests/soak tests/client/io tests/caching/io tests/server"

# Run the quick tests, or pass the arguments to pytest.
test *arguments:
    {{ if arguments == "" { just + " tests-marked 'not slow'" } else { pytest + " " + arguments } }}

# Run ruff, and the quick tests of the packages that differ from a branch, but not of their importers. Takes pytest's options.
test-changed base="main" *arguments: fmt-check lint build
    {{python}} -m tests.changed {{quote(base)}} {{arguments}}

# Run the slow and service-backed tests.
test-slow: (tests-marked "slow") acceptance

# Without bytecode files, each of the tests' hundreds of processes would compile its modules again.
pytest := "PYTHONDONTWRITEBYTECODE= " + python + " -m pytest"

# One worker per core for tests that compute, then four workers for tests that mostly wait.
[private]
tests-marked marks: build
    @{{just}} computing-tests '{{marks}}'; first=$?; {{just}} outside-tests '{{marks}}' && exit $first

[private]
outside-tests marks:
    {{pytest}} -m '{{marks}}' --numprocesses 4 --dist loadgroup {{outside}}

[private]
computing-tests marks *arguments:
    {{pytest}} -m '{{marks}}' --numprocesses auto --dist worksteal --ignore tests/acceptance --ignore {{replace(outside, " ", " --ignore ")}} {{arguments}}

# Test real nodes against Redis, behind gunicorn and uvicorn, and with the earlier releases.
acceptance:
    {{pytest}} --numprocesses 3 --dist loadgroup tests/acceptance

# Run the tests of the clients, the caching patterns and `contrib`. CI repeats them on the newest Python.
test-client:
    {{pytest}} -m 'not slow or every_python' --numprocesses 3 --dist loadgroup tests/client tests/caching \
        tests/processes/test_cached_functions.py tests/processes/test_cancellation.py tests/processes/test_django.py \
        tests/processes/test_loading.py tests/processes/test_stores.py

# Run 300 simulator seeds, or pass the arguments to `python -m sim` (`just sim --seed 17`).
sim *arguments="run --seeds 300":
    {{python}} -m sim {{arguments}}

# Run seeds with the directed scenarios, and then seeds that a fixed option keeps free of special workloads.
[private]
ci-seeds count free_count:
    {{python}} -m sim run --seeds {{count}} --require-coverage
    {{python}} -m sim run --first 101 --seeds {{free_count}} --set production=false

# Load three real nodes through an upgrade and faults (`just soak 3m 17`). Needs root, iproute2 and HAProxy.
soak *arguments: build
    {{python}} -m tests.soak {{arguments}}

# Compare an application's ordinary life on the previous release and on this checkout. Needs root and iproute2.
compare *arguments: build
    {{python}} -m tests.compare {{arguments}}

# Run machines of real workers through a dead zone and a replaced machine. Needs root, iproute2 and HAProxy.
scale machines="16" workers="5": build
    {{python}} -m tests.scale {{machines}} {{workers}}

# Build the Dockerfile without an engine or a registry, and run the demo in it. Needs root on Debian 12.
image:
    PYTHON={{python}} bash tests/image.sh

# A live cluster with a kill and a restart; arguments go to `dynacache demo`.
demo *arguments:
    {{python}} -m dynacache demo {{arguments}}

# Load a cluster; arguments go to `dynacache bench`.
bench *arguments: build
    {{python}} -m dynacache bench {{arguments}}

# Measure the manual's tables on an idle machine, with a folder of traces.
measure traces *arguments: build
    {{python}} -m docs.measure {{traces}} {{arguments}}

# Build docs/_build/html, warnings as errors.
docs:
    {{python}} -m sphinx -W --keep-going -q -b html -d docs/_build/doctrees docs docs/_build/html

# Throw generated bytes at every decoder for a bounded time.
fuzz seconds="20":
    {{python}} tests/fuzz/run.py --seconds {{seconds}}
    [ {{os()}} != linux ] || {{python}} -m dynacache.common.extensions --sanitized {{python}} -m tests.fuzz.compiled_reads 5
    [ {{os()}} != linux ] || {{python}} -m dynacache.common.extensions --sanitized {{python}} -m tests.fuzz.compiled_sets 3
    [ {{os()}} != linux ] || {{python}} -m dynacache.common.extensions --sanitized {{python}} -m tests.fuzz.compiled_mixed 3
    [ {{os()}} != linux ] || {{python}} -m dynacache.common.extensions --sanitized {{python}} -m tests.fuzz.compiled_http 4
    [ {{os()}} != linux ] || {{python}} -m dynacache.common.extensions --sanitized {{python}} -m tests.fuzz.primitives 3

[parallel]
[private]
docs-and-fuzz: docs fuzz

# Format, lint, types and the quick tests. Needs only Python.
check: (each "fmt-check lint types") test

# Run all of these recipes, even if one fails.
[private]
each recipes:
    @failed=; for recipe in {{recipes}}; do {{just}} $recipe || failed="$failed $recipe"; done; \
        [ -z "$failed" ] || { echo "Failed:$failed" >&2; exit 1; }

# Docs, fuzzing, the simulator, and the slow and service-backed tests.
check-slow: docs-and-fuzz sim test-slow

# Pin the versions installed here in .ci/constraints.txt: names and versions, no host, hash or path.
# Pins with an environment marker are edited by hand, and stay as they are.
[doc("Pin the versions installed here in .ci/constraints.txt.")]
constraints:
    #!/bin/sh -e
    by_hand=$(grep ';' .ci/constraints.txt)
    excluded=$(echo "$by_hand" | sed 's/==.*//; s/^/--exclude /')
    {{python}} -m pip freeze --all --exclude dynacache --exclude pip $excluded | grep -E '^[A-Za-z0-9._-]+==[^ ]+$' > .ci/constraints.txt
    echo "$by_hand" >> .ci/constraints.txt
