#!/usr/bin/env bash
# Measures documents and queries beside MongoDB. Needs Python 3.11+, rustc and mongod. See --help.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
PYTHONPATH=$here/ring exec python3 -B "$here/mongodb/queries.py" "$@"
