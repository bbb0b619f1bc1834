#!/usr/bin/env bash
# Compares load, backup and restore of the same generated documents, each on three local peers. The targets: a backup is at least as
# fast as the load, a restore at least 0.8 times as fast, time grows linearly with the keys, and no command exceeds 200 MiB.
#
# Usage: benches/backup.sh [HENGE [KEYS...]], by default target/dist/henge 500000 5000000. Needs GNU time.
# Settings by environment: DIR (for the data; a temporary directory), BASE_PORT (7680), MEMORY (per peer; 2GiB), SYNC (always).
set -euo pipefail
# shellcheck source=/dev/null
source "$(dirname "$0")/cluster.sh"

henge=${1:-target/dist/henge}
counts=("${@:2}")
((${#counts[@]} > 0)) || counts=(500000 5000000)
base=${BASE_PORT:-7680}
[[ -x $henge ]] || { echo "$henge does not exist; run cargo build --profile dist" >&2; exit 2; }

work=$(mktemp -d ${DIR:+-p "$DIR"})
up=

stop_cluster() {
    [[ -z $up ]] || { kill "$up" 2>/dev/null || true; wait "$up" || true; }
    up=
    rm -rf "$work/data"
}
trap 'stop_cluster; rm -rf "$work"' EXIT
trap 'exit 130' INT TERM

start_empty_cluster() {
    stop_cluster
    : >"$work/log"
    "$henge" up --peers 3 --base-port "$base" --dir "$work/data" --sync "${SYNC:-always}" --memory "${MEMORY:-2GiB}" \
        >"$work/log" 2>&1 &
    up=$!
    wait_for_cluster "$up" "$work/log"
}

# Runs a command, checks that its JSON field has the expected count, and appends its seconds and peak KiB to the row.
measure() { # field, count, arguments...
    /usr/bin/time -a -o "$work/row" -f '%e %M' "$henge" --json --peer "127.0.0.1:$((base + 1))" "${@:3}" >"$work/result"
    grep -q "\"$1\":$2[,}]" "$work/result" || { echo "henge $3 did not report $2 keys: $(cat "$work/result")" >&2; exit 1; }
}

printf '%9s %8s %9s %10s %12s %13s %9s %11s %12s %9s\n' \
    keys 'load s' 'backup s' 'restore s' 'load/backup' 'load/restore' 'load MiB' 'backup MiB' 'restore MiB' 'file MiB'
for keys in "${counts[@]}"; do
    rm -f "$work/row" "$work/backup"
    "$henge" gen -n "$keys" --seed 1 -o "$work/records"
    start_empty_cluster
    measure acked "$keys" load "$work/records"
    measure keys "$keys" backup "$work/backup"
    start_empty_cluster
    measure keys "$keys" restore "$work/backup"
    stop_cluster
    paste -s "$work/row" | awk -v keys="$keys" -v bytes="$(wc -c <"$work/backup")" '{
        printf "%9d %8.1f %9.1f %10.1f %12.2f %13.2f %9.0f %11.0f %12.0f %9.1f\n",
            keys, $1, $3, $5, $1 / $3, $1 / $5, $2 / 1024, $4 / 1024, $6 / 1024, bytes / 1048576 }'
done
