#!/usr/bin/env bash
# The cost of TLS and tokens: two clusters of three peers, one of them with `up --tls`, under `henge bench` and redis-benchmark at
# pipeline 16 with 100-byte values. The clusters take turns, and each cell is the median of its runs.
#
# Needs target/dist/henge (or HENGE=...), redis-benchmark with TLS, and jq.
# Settings by environment: SECONDS_EACH (3), REQUESTS (500000), REPEATS (6), BASE_PORT (7700). Everything listens on loopback.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=/dev/null
source benches/cluster.sh

henge=${HENGE:-target/dist/henge}
base=${BASE_PORT:-7700}
work=$(mktemp -d)
trap 'jobs -p | xargs -r kill; wait; rm -rf "$work"' EXIT

"$henge" up --peers 3 --base-port "$base" --dir "$work/plain" >"$work/plain.log" 2>&1 &
wait_for_cluster $! "$work/plain.log"
"$henge" up --tls --peers 3 --base-port $((base + 10)) --dir "$work/tls" >"$work/tls.log" 2>&1 &
wait_for_cluster $! "$work/tls.log"
ca=$work/tls/tls/ca.pem
token=$work/tls/admin.token

measure() { # CELL CLUSTER
    local port=$((base + 1)) native=() resp=()
    if [[ $2 == tls ]]; then
        port=$((base + 11)) native=(--tls-ca "$ca" --token-file "$token") resp=(--tls --cacert "$ca" -a "$(<"$token")")
    fi
    case $1 in
        put | get)
            "$henge" --json --peer "127.0.0.1:$port" "${native[@]}" bench --mix "$1" -c 64 -P 16 -k 50000 -s 100 \
                --seconds "${SECONDS_EACH:-3}" --warm-up 1 | jq .per_second
            ;;
        *)
            redis-benchmark -p $((port + 200)) "${resp[@]}" -c 50 -P 16 -r 50000 -d 100 -n "${REQUESTS:-500000}" --csv -t "$1" |
                tail -n 1 | cut -d '"' -f 4
            ;;
    esac
}

cells=(put get SET GET)
# The cluster that goes second shares the disk with the other's compaction, so the order alternates.
clusters=(plain tls)
for _ in $(seq "${REPEATS:-6}"); do
    for index in "${!cells[@]}"; do
        for cluster in "${clusters[@]}"; do measure "${cells[index]}" "$cluster" >>"$work/$index.$cluster"; done
    done
    clusters=("${clusters[1]}" "${clusters[0]}")
done

printf '%-10s %10s %10s %6s\n' 'per second' plaintext TLS ratio
for index in "${!cells[@]}"; do
    awk -v name="${cells[index]}" -v plain="$(median <"$work/$index.plain")" -v tls="$(median <"$work/$index.tls")" \
        'BEGIN { printf "%-10s %10.0f %10.0f %6.2f\n", name, plain, tls, tls / plain }'
done
