#!/usr/bin/env bash
# Runs one of the comparisons in throughput/comparisons.py. Needs Python 3.11+. See --help.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
PYTHONPATH=$here/ring exec python3 -B "$here/throughput/command_line.py" "$@"
