#!/usr/bin/env bash
# Runs stock redis-benchmark against one of three peers (N=3, R=W=2, --sync always), against the same of another build, and against
# a Valkey primary with two replicas and `appendfsync always`. The stores take turns, and each cell is the median of its runs.
#
# Needs target/dist/henge (or HENGE=...), another build in BASELINE=..., redis-benchmark, redis-cli, python3, and valkey-server or
# redis-server 7.2+ (or SERVER=...). Settings by environment: REQUESTS (500000), REPEATS (6), BASE_PORT (7700). All listen on
# loopback.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=/dev/null
source benches/cluster.sh

declare -A program=([henge]=${HENGE:-target/dist/henge} [baseline]=${BASELINE:?set it to the build to compare with})
server=${SERVER:-$(command -v valkey-server || command -v redis-server)}
requests=${REQUESTS:-500000}
base=${BASE_PORT:-7700}
primary=$((base + 21))
declare -A port=([henge]=$((base + 201)) [baseline]=$((base + 211)) [valkey]=$primary)

work=$(mktemp -d)
trap 'jobs -p | xargs -r kill; wait; rm -rf "$work"' EXIT

for build in henge baseline; do
    "${program[$build]}" up --peers 3 --base-port $((port[$build] - 201)) --dir "$work/$build" >"$work/$build.log" 2>&1 &
    wait_for_cluster $! "$work/$build.log"
done
for own in $primary $((primary + 1)) $((primary + 2)); do
    mkdir "$work/$own"
    role=()
    ((own == primary)) || role=(--replicaof 127.0.0.1 "$primary")
    "$server" --port "$own" --bind 127.0.0.1 --dir "$work/$own" --appendonly yes --appendfsync always --save '' \
        --repl-diskless-sync-delay 0 "${role[@]}" >"$work/$own.log" 2>&1 &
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
    "SET, WAITAOF||"
)

measure() { # STORE DIVISOR COMMAND
    local words after=()
    read -ra words <<<"$3"
    if [[ -n $3 ]]; then
        # redis-benchmark stops at the first error reply.
        redis-benchmark -p "${port[$1]}" -c 50 -P 16 -r 50000 -n $((requests / $2)) --csv "${words[@]}" |
            tail -n 1 | cut -d '"' -f 4
    else
        # Equal guarantees: a write is synced on two nodes. redis-benchmark cannot end a pipeline with another command.
        [[ $1 != valkey ]] || after=(--after 'WAITAOF 1 1 0')
        python3 benches/resp/load.py 'SET durable:# VALUE' --ports "${port[$1]}" --seconds 3 "${after[@]}" | cut -d ' ' -f 1
    fi
}

# A store shares the disk with the background work of the one before it, so the order rotates.
stores=(henge baseline valkey)
for _ in $(seq "${REPEATS:-6}"); do
    for cell in "${cells[@]}"; do
        IFS='|' read -r name divisor command <<<"$cell"
        for store in "${stores[@]}"; do measure "$store" "$divisor" "$command" >>"$work/$name.$store"; done
    done
    stores=("${stores[@]:1}" "${stores[0]}")
done

"$server" --version
printf '%-12s %10s %10s %10s %12s %12s\n' 'per second' henge baseline valkey '/ baseline' '/ valkey'
for cell in "${cells[@]}"; do
    name=${cell%%|*}
    awk -v name="$name" -v ours="$(median <"$work/$name.henge")" -v old="$(median <"$work/$name.baseline")" \
        -v theirs="$(median <"$work/$name.valkey")" \
        'BEGIN { printf "%-12s %10.0f %10.0f %10.0f %12.2f %12.2f\n", name, ours, old, theirs, ours / old, ours / theirs }'
done
