#!/usr/bin/env bash
# The p99 of puts at a steady rate while compaction is at work, beside that without: two clusters of three peers, in turns. One has written so much over its
# keys that it has to give some back time and again; the other is a new one each time, in which each key has been written once, and has nothing to give back
# until 256 MiB have been written over. Values of 1,000 bytes, five pairs, the median counts.
#
# Before each measurement there is a calm time of a few writes: a virtual machine may stand still now and then for some seconds after much has come to its disk, and
# that is not what is to be measured. The writes keep the store from giving back what it is to give back later.
#
# Needs: a built `target/dist/henge` (or HENGE=…), curl, python3. Settings by environment: RATE (4000 puts a second), SECONDS_EACH (12; with a second to
# warm up that must stay below those 256 MiB), CALM (20 seconds), PAIRS (5), BASE_PORT (7600), KEYS (1000000).
set -euo pipefail
cd "$(dirname "$0")/.."
source benches/cluster.sh

henge=${HENGE:-target/dist/henge}
rate=${RATE:-4000}
seconds=${SECONDS_EACH:-12}
calm=${CALM:-20}
pairs=${PAIRS:-5}
base=${BASE_PORT:-7600}
keys=${KEYS:-1000000}
[ -x "$henge" ] || { echo "$henge is not there; cargo build --profile dist makes it" >&2; exit 2; }

work=$(mktemp -d)
pids=()
end() { # Only what was started here, by its id.
    kill "$1" 2>/dev/null || true
    wait "$1" 2>/dev/null || true
}
trap 'for pid in "${pids[@]}"; do end "$pid"; done; rm -rf "$work"' EXIT
trap 'exit 130' INT TERM

start() { # name, base port
    "$henge" up --peers 3 --base-port "$2" --dir "$work/$1" --sync interval:1000 >"$work/$1.log" 2>&1 &
    pids+=($!)
    wait_for_cluster $! "$work/$1.log"
}

bench() { # base port, put or get, flags…
    local port=$(($1 + 1)) mix=$2
    shift 2
    "$henge" --json --peer "127.0.0.1:$port" bench --mix "$mix" -s 1000 -k "$keys" --warm-up 1 "$@"
}

compacted() { # bytes that the first peer of a cluster has copied so far
    curl -fsS "http://127.0.0.1:$(($1 + 101))/metrics" | awk '/^henge_compacted_bytes_total/ { print $2 }'
}

measure() { # base port
    bench "$1" put --rate 20 --seconds "$calm" >"$work/fill"
    before=$(compacted "$1")
    bench "$1" put --rate "$rate" --seconds "$seconds" >>"$work/results"
    moved+=($(($(compacted "$1") - before)))
}

start busy "$base"
echo "writing until there is something to give back …" >&2
until [ "$(compacted "$base")" -gt 50000000 ]; do bench "$base" put -P 16 --seconds 5 >"$work/fill"; done

for pair in $(seq "$pairs"); do
    start "quiet-$pair" $((base + 20))
    # Its first get of a store writes the keys.
    bench $((base + 20)) get --seconds 1 >"$work/fill"
    moved=()
    measure $((base + 20))
    end "${pids[-1]}"
    # It has rested meanwhile: this brings as much garbage again as is let be, so that it has to give back whatever comes next.
    bench "$base" put -P 16 --seconds 8 >"$work/fill"
    measure "$base"
    rm -rf "$work/quiet-$pair"
    echo "${moved[@]}" >>"$work/results"
done

python3 - "$work/results" "$rate" <<'P'
import json, statistics, sys
lines = open(sys.argv[1]).read().splitlines()
print(f"| {sys.argv[2]} puts a second | p99 without, ms | p99 while compacting, ms | ratio | MB copied meanwhile (without, while) |\n|---|---|---|---|---|")
ratios = []
for pair, at in enumerate(range(0, len(lines), 3), 1):
    quiet, busy = (json.loads(lines[at + n])["put"]["p99_ms"] for n in (0, 1))
    idle, moved = (int(n) / 1e6 for n in lines[at + 2].split())
    ratios.append(busy / quiet)
    print(f"| pair {pair} | {quiet:.2f} | {busy:.2f} | {busy / quiet:.2f} | {idle:.0f}, {moved:.0f} |")
print(f"| median | | | {statistics.median(ratios):.2f} | |")
P
