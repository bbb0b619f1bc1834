#!/usr/bin/env bash
# The CPU time of GET and SET with and without frontend threads, and with three and nine peers. redis-benchmark sends to the first
# peer. The clusters take turns, and each cell is the median of its runs, in microseconds of the threads' scheduler time.
#
# Needs Linux, target/dist/henge (or HENGE=...), redis-benchmark and pgrep. Settings by environment: REQUESTS (400000), REPEATS (5),
# THREADS (1), BASE_PORT (7700). Everything listens on loopback.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=/dev/null
source benches/cluster.sh

requests=${REQUESTS:-400000}
# PEERS THREADS
clusters=("3 0" "3 ${THREADS:-1}" "9 0")
work=$(mktemp -d)
trap 'jobs -p | xargs -r kill; wait; rm -rf "$work"' EXIT

declare -A base up
next=${BASE_PORT:-7700}
for cluster in "${clusters[@]}"; do
    base[$cluster]=$next
    "${HENGE:-target/dist/henge}" up --peers "${cluster% *}" --frontend-threads "${cluster#* }" --base-port "$next" \
        --dir "$work/$next" >"$work/$next.log" 2>&1 &
    up[$cluster]=$!
    wait_for_cluster $! "$work/$next.log"
    next=$((next + 10))
done

# Nanoseconds so far of the first peer's core thread, of that peer, and of all peers.
cpu_times() { # CLUSTER
    local first peer
    first=$(pgrep -P "${up[$1]}" -f "127.0.0.1:$((base[$1] + 1)) ")
    for peer in $(pgrep -P "${up[$1]}"); do grep -H '' "/proc/$peer/task/"*/schedstat; done | awk -F '[/: ]' -v first="$first" '
        { all += $7 } $3 == first { own += $7 } $5 == first { core += $7 } END { printf "%.0f %.0f %.0f\n", core, own, all }'
}

declare -A argument=([SET]=$(printf 'x%.0s' {1..100}) [GET]='')
for _ in $(seq "${REPEATS:-5}"); do
    for command in SET GET; do
        for cluster in "${clusters[@]}"; do
            before=$(cpu_times "$cluster")
            redis-benchmark -p $((base[$cluster] + 201)) -c 50 -P 16 -r 50000 -n "$requests" -q \
                "$command" key:__rand_int__ ${argument[$command]:+"${argument[$command]}"} >/dev/null
            echo "$before $(cpu_times "$cluster")" | awk -v scale=$((requests * 1000)) \
                '{ print ($4 - $1) / scale, ($5 - $2) / scale, ($6 - $3) / scale }' >>"$work/$command $cluster"
        done
    done
done

printf '%-8s %6s %8s %12s %11s %10s\n' command peers threads 'core thread' 'first peer' 'all peers'
for command in GET SET; do
    for cluster in "${clusters[@]}"; do
        mapfile -t cells < <(for column in 1 2 3; do cut -d ' ' -f "$column" "$work/$command $cluster" | median; done)
        printf '%-8s %6s %8s %12.2f %11.2f %10.2f\n' "$command" "${cluster% *}" "${cluster#* }" "${cells[@]}"
    done
done
