#!/usr/bin/env bash
# Runs resize.py, after installing matplotlib under target/. Needs Python 3.11+. See --help.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
venv=$here/../../target/plot-venv
[[ -x $venv/bin/pip ]] || python3 -m venv "$venv"
"$venv/bin/pip" install --quiet --disable-pip-version-check --no-compile 'matplotlib~=3.11'
exec "$venv/bin/python" "$here/resize.py" "$@"
