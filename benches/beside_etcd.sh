#!/usr/bin/env bash
# Measures compare-and-swap beside etcd. Needs Python 3.11+ and etcd 3.4+ (Debian: etcd-server). See --help.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
PYTHONPATH=$here/ring exec python3 -B "$here/etcd/compare.py" "$@"
