#!/usr/bin/env bash
# Times each feature of documents on three local peers: through HTTP, the Rust client and the command, for three sizes, flat and
# nested. See benches/documents/times.rs.
#
# Usage: benches/documents.sh [BUILD_DIRECTORY], by default target/release, after
# `cargo build --release --bin henge --example document_times`. Settings by environment: BASE_PORT (7680), TMPDIR (for the data).
set -euo pipefail
# shellcheck source=/dev/null
source "$(dirname "$0")/cluster.sh"

build=${1:-target/release}
base=${BASE_PORT:-7680}
for program in "$build/henge" "$build/examples/document_times"; do
    [[ -x $program ]] || { echo "$program does not exist; see the first lines of $0" >&2; exit 2; }
done

work=$(mktemp -d)
"$build/henge" up --peers 3 --base-port "$base" --dir "$work/data" >"$work/log" 2>&1 &
up=$!
trap 'kill "$up" 2>/dev/null || true; wait "$up" || true; rm -rf "$work"' EXIT
trap 'exit 130' INT TERM
wait_for_cluster "$up" "$work/log"

"$build/examples/document_times" "$build/henge" "127.0.0.1:$((base + 1))" "127.0.0.1:$((base + 101))"
