#!/usr/bin/env bash
# Runs isolation.py in network and mount namespaces of its own, where it may cut links and fill a disk. Needs Linux with user
# namespaces, iproute2 and Python 3.11+, and installs matplotlib under target/. See --help.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
venv=$here/../../target/plot-venv
[[ -x $venv/bin/pip ]] || python3 -m venv "$venv"
"$venv/bin/pip" install --quiet --disable-pip-version-check --no-compile 'matplotlib~=3.11'
if [[ -z ${HENGE:-} ]]; then
    (cd "$here/../.." && cargo build --profile dist --locked --bin henge)
    export HENGE=$here/../../target/dist/henge
fi
PATH=$PATH:/usr/sbin:/sbin exec unshare --user --map-root-user --net --mount "$venv/bin/python" "$here/isolation.py" "$@"
