#!/usr/bin/env bash
# Builds docs/deploy/Dockerfile without a container engine or a registry, and runs a short demo in the image.
#
# A minimal Debian 12 tree with Debian's Python replaces the base image. Packages are downloaded first, so the build and
# the demo run without a network. Needs root on Debian 12, with buildah, debootstrap, dpkg-dev and iproute2.
set -euo pipefail

python=${PYTHON:-python3}
dockerfile=docs/deploy/Dockerfile

make_base_tree() {
    local mirror
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Codename: bookworm' | sed -n 1p)
    unshare --mount debootstrap --variant=minbase --include=python3-venv,python-is-python3,libpython3-dev,netbase \
        bookworm "$work/tree" "${mirror:?apt knows no mirror of Debian 12; run apt-get update}" >/dev/null
    rm -rf "$work"/tree/var/{cache/apt/archives/*.deb,lib/apt/lists/*_*} "$work"/tree/usr/share/{doc,man,locale}/*
    echo 'deb [trusted=yes] file:/packages/debs ./' >"$work/tree/etc/apt/sources.list"
    printf '[global]\nno-index = true\nfind-links = /packages/wheels\n' >"$work/tree/etc/pip.conf"
}

download_debian_packages() (
    mkdir -p "$work/packages/debs/partial"
    cd "$work/packages/debs"
    apt-get install -qq --download-only --no-install-recommends -o Debug::NoLocking=1 -o APT::Sandbox::User=root \
        -o Dir::State::status="$work/tree/var/lib/dpkg/status" -o Dir::Cache::archives="$PWD" gcc libc6-dev
    for name in *%3a*; do mv "$name" "${name//%3a/.}"; done # apt would decode the escape in a file: URL
    dpkg-scanpackages . >Packages
)

download_wheels() {
    "$python" - >"$work/requirements.txt" <<'END'
import pathlib, tomllib
document = tomllib.loads(pathlib.Path("pyproject.toml").read_text())
project = document["project"]
print(*document["build-system"]["requires"], *project["dependencies"], *project["optional-dependencies"]["s3"], sep="\n")
END
    "$python" -m pip download --quiet --only-binary :all: --python-version 3.11 --constraint .ci/constraints.txt \
        --requirement "$work/requirements.txt" --dest "$work/packages/wheels"
}

builder() {
    BUILDAH_ISOLATION=chroot buildah --root "$work/images" --runroot "$work/run" --storage-driver vfs "$@"
}

build_and_run() {
    ip link set lo up
    builder from --name base scratch
    builder add --quiet base "$work/tree" /
    builder config --env PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin base
    builder commit --quiet --rm base "$(awk '$1 == "FROM" { print $2; exit }' "$dockerfile")"
    builder build --pull-never --volume "$work/packages:/packages:ro" --file "$dockerfile" --tag dynacache .
    builder from --pull-never --name node dynacache
    builder run --env DYNACACHE_COMPILED=1 node sh -exc '
        test "$(id -u):$(id -g)" = 10001:10001
        test -w /var/lib/dynacache
        python -c "import obstore"
        python -v -c "import dynacache.cli.node" 2>/tmp/imports
        if grep "^# code object from .*[.]py$" /tmp/imports; then exit 1; fi # These had no valid bytecode.
        dynacache demo --nodes 3 --seconds 9 --rate 200'
}

[ "$(id -u)" = 0 ] || { echo "Building the image needs root." >&2; exit 2; }
for program in buildah debootstrap dpkg-scanpackages ip; do
    command -v "$program" >/dev/null && continue
    echo "$program is missing: apt-get install buildah debootstrap dpkg-dev iproute2" >&2
    exit 2
done

work=$(mktemp -d)
chmod 755 "$work"
trap 'rm -rf --one-file-system "$work"' EXIT
echo "Downloading the base system and the packages."
make_base_tree
download_debian_packages
download_wheels

# Mounts and processes end with these namespaces.
export work dockerfile
export -f builder build_and_run
unshare --net --mount --pid --fork --kill-child --mount-proc bash -euo pipefail -c build_and_run
