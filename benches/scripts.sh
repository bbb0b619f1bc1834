#!/usr/bin/env bash
# Runs a rate limiter's script from 48 clients, on one key and on distinct keys: at three peers (N=3, --sync always), and at a Valkey
# primary with two replicas and `appendfsync always`, where WAIT 1 follows each. The stores take turns, and each cell is the median
# of its runs.
#
# Needs target/dist/henge (or HENGE=...), python3, redis-cli, and valkey-server or redis-server (or SERVER=...). Settings by
# environment: SECONDS_EACH (1), REPEATS (9), BASE_PORT (7700). Everything listens on loopback.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=/dev/null
source benches/cluster.sh

server=${SERVER:-$(command -v valkey-server || command -v redis-server)}
base=${BASE_PORT:-7700}
primary=$((base + 21))
peers=($((base + 201)) $((base + 202)) $((base + 203)))
work=$(mktemp -d)
trap 'jobs -p | xargs -r kill; wait; rm -rf "$work"' EXIT

"${HENGE:-target/dist/henge}" up --peers 3 --base-port "$base" --resp-allow scripts --dir "$work/henge" >"$work/henge.log" 2>&1 &
wait_for_cluster $! "$work/henge.log"
for port in "$primary" $((primary + 1)) $((primary + 2)); do
    mkdir "$work/$port"
    role=()
    ((port == primary)) || role=(--replicaof 127.0.0.1 "$primary")
    "$server" --bind 127.0.0.1 --port "$port" --dir "$work/$port" --save '' --appendonly yes --appendfsync always \
        --repl-diskless-sync-delay 0 "${role[@]}" >/dev/null &
done
until [[ $(redis-cli -p "$primary" info replication 2>/dev/null | grep -c state=online) == 2 ]]; do sleep 0.2; done

script="local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('EXPIRE', KEYS[1], 3600) end return n"
for port in "$primary" "${peers[@]}"; do sha1=$(redis-cli -p "$port" script load "$script"); done

names=('hot HINCRBY' 'hot script' 'distinct keys')
commands=('HINCRBY hash field 1' "EVALSHA $sha1 1 limit" "EVALSHA $sha1 1 limit:#")
load() { python3 benches/resp/load.py --clients 48 --pipeline 1 --seconds "${SECONDS_EACH:-1}" "$@"; }
for _ in $(seq "${REPEATS:-9}"); do
    for cell in "${!names[@]}"; do
        load "${commands[cell]}" --ports "${peers[@]}" >>"$work/$cell.henge"
        load "${commands[cell]}" --after 'WAIT 1 0' --ports "$primary" >>"$work/$cell.valkey"
    done
done

printf '%-14s %10s %10s %13s\n' 'per second' henge valkey 'henge errors'
for cell in "${!names[@]}"; do
    printf '%-14s %10.0f %10.0f %13d\n' "${names[cell]}" "$(cut -d ' ' -f 1 "$work/$cell.henge" | median)" \
        "$(cut -d ' ' -f 1 "$work/$cell.valkey" | median)" "$(awk '{ sum += $3 } END { print sum }' "$work/$cell.henge")"
done
