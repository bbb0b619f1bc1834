#!/usr/bin/env bash
# Runs stock redis-benchmark against one of three peers (N=3, R=W=2, --sync always), and against a Valkey or Redis primary with two
# replicas and `appendfsync always`. The stores take turns, and each cell is the median of its runs.
#
# Needs target/dist/henge (or HENGE=...), redis-benchmark, redis-cli, and valkey-server or redis-server (or SERVER=...).
# Settings by environment: REQUESTS (500000), REPEATS (6), BASE_PORT (7700). Everything listens on loopback.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=/dev/null
source benches/cluster.sh

henge=${HENGE:-target/dist/henge}
server=${SERVER:-$(command -v valkey-server || command -v redis-server)}
requests=${REQUESTS:-500000}
base=${BASE_PORT:-7700}
primary=$((base + 11))
peer=$((base + 201))

work=$(mktemp -d)
trap 'jobs -p | xargs -r kill; wait; rm -rf "$work"' EXIT

"$henge" up --peers 3 --base-port "$base" --dir "$work/henge" >"$work/henge.log" 2>&1 &
wait_for_cluster $! "$work/henge.log"
for port in $primary $((primary + 1)) $((primary + 2)); do
    mkdir "$work/$port"
    role=()
    ((port == primary)) || role=(--replicaof 127.0.0.1 "$primary")
    "$server" --port "$port" --bind 127.0.0.1 --dir "$work/$port" --appendonly yes --appendfsync always --save '' \
        --repl-diskless-sync-delay 0 "${role[@]}" >"$work/$port.log" 2>&1 &
done
deadline=$((SECONDS + 30))
until [[ $(redis-cli -p "$primary" info replication 2>&1 | grep -c state=online) == 2 ]]; do
    ((SECONDS < deadline)) || { echo "the replicas did not come online" >&2; exit 3; }
    sleep 0.2
done

value=$(printf 'x%.0s' {1..100})
key=key:__rand_int__
# NAME|DIVISOR OF THE REQUEST COUNT|COMMAND. The reads follow the writes, so that they find values.
cells=(
    "SET|1|SET $key $value"
    "GET|1|GET $key"
    "MGET of 10|5|MGET $key $key $key $key $key $key $key $key $key $key"
    "SET EX|1|SET session:__rand_int__ $value EX 3600"
    "INCR|2|INCR counter:__rand_int__"
)
# The store that goes second shares the disk with the background work of the other, so the order alternates.
ports=("$peer" "$primary")
for _ in $(seq "${REPEATS:-6}"); do
    for cell in "${cells[@]}"; do
        IFS='|' read -r name divisor command <<<"$cell"
        read -ra words <<<"$command"
        for port in "${ports[@]}"; do
            # redis-benchmark stops at the first error reply.
            redis-benchmark -p "$port" -c 50 -P 16 -r 50000 -n $((requests / divisor)) --csv "${words[@]}" |
                tail -n 1 | cut -d '"' -f 4 >>"$work/$name.$port"
        done
    done
    ports=("${ports[1]}" "${ports[0]}")
done

"$server" --version
printf '%-12s %10s %10s %6s\n' 'per second' henge "$(basename "$server" -server)" ratio
for cell in "${cells[@]}"; do
    name=${cell%%|*}
    awk -v name="$name" -v ours="$(median <"$work/$name.$peer")" -v theirs="$(median <"$work/$name.$primary")" \
        'BEGIN { printf "%-12s %10.0f %10.0f %6.2f\n", name, ours, theirs, ours / theirs }'
done
