#!/usr/bin/env bash
# Measures objects through S3, partly beside Garage. Needs Python 3.11+, curl 7.88+ and Garage 2 (conda-forge: garage). See --help.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
PYTHONPATH=$here/ring exec python3 -B "$here/objects/streaming.py" "$@"
