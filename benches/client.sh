#!/usr/bin/env bash
# Compares the Rust client with bare connections, at three peers with --sync always and 1,024 requests in flight. The setups take
# turns, and each cell is the median of its runs.
#
# Needs target/dist/henge (or HENGE=...) and jq.
# Settings by environment: SECONDS_EACH (3), REPEATS (5), BASE_PORT (7700). Everything listens on loopback.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=/dev/null
source benches/cluster.sh

henge=${HENGE:-target/dist/henge}
base=${BASE_PORT:-7700}
work=$(mktemp -d)
trap 'jobs -p | xargs -r kill; wait; rm -rf "$work"' EXIT

"$henge" up --peers 3 --base-port "$base" --dir "$work/henge" >"$work/henge.log" 2>&1 &
wait_for_cluster $! "$work/henge.log"

# ROUTE CONNECTIONS PIPELINE. The first is the baseline.
setups=("owner 64 16" "client 64 16" "client 1 1024")
for mix in put get; do
    for _ in $(seq "${REPEATS:-5}"); do
        for setup in "${setups[@]}"; do
            read -r route connections pipeline <<<"$setup"
            "$henge" --json --peer "127.0.0.1:$((base + 1))" bench --mix "$mix" --route "$route" -c "$connections" -P "$pipeline" \
                --seconds "${SECONDS_EACH:-3}" | jq .per_second >>"$work/$mix $setup"
        done
    done
    for setup in "${setups[@]}"; do
        awk -v name="$mix $setup" -v rate="$(median <"$work/$mix $setup")" -v bare="$(median <"$work/$mix ${setups[0]}")" \
            'BEGIN { printf "%-20s %10.0f per second %6.2f\n", name, rate, rate / bare }'
    done
done
