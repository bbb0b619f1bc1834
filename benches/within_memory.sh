#!/usr/bin/env bash
# Does a loaded peer keep to its `--memory`? Three peers with 384 MiB each are given 1,500,000 keys with values of 1,000 bytes, far more than fits, and are
# then written to and read from, steadily and in bursts, with values of changing sizes. Every five seconds the resident size of each is looked at.
#
# Needs: a built `target/dist/henge` (or HENGE=…), python3, 20 GB of disk. Settings by environment: MINUTES (60), RATE (2000 requests a second), DIR
# (where the data lies; a temporary folder), BASE_PORT (7660).
set -euo pipefail
cd "$(dirname "$0")/.."
source benches/cluster.sh

henge=${HENGE:-target/dist/henge}
minutes=${MINUTES:-60}
rate=${RATE:-2000}
base=${BASE_PORT:-7660}
memory=384
keys=1500000
[ -x "$henge" ] || { echo "$henge is not there; cargo build --profile dist makes it" >&2; exit 2; }

work=$(mktemp -d ${DIR:+-p "$DIR"})
pids=()
# Only what was started here, each by its id.
trap 'for pid in "${pids[@]}"; do kill "$pid" 2>/dev/null || true; wait "$pid" 2>/dev/null || true; done; rm -rf "$work"' EXIT
trap 'exit 130' INT TERM

"$henge" up --peers 3 --base-port "$base" --dir "$work/data" --sync interval:1000 --memory "${memory}MiB" >"$work/log" 2>&1 &
up=$!
pids+=("$up")
wait_for_cluster "$up" "$work/log"

watch_peers() {
    while sleep 5; do
        for pid in $(cat "/proc/$up/task/"*/children); do
            awk -v now="$SECONDS" '/^VmRSS/ { print now, $2 / 1024 }' "/proc/$pid/status"
        done
    done >"$work/sizes"
}
watch_peers &
pids+=($!)

bench() { "$henge" --json --peer "127.0.0.1:$((base + 1))" bench -k "$keys" --warm-up 0 "$@" >>"$work/results"; }
end=$((SECONDS + minutes * 60))
# The first get writes all keys.
bench --mix get -s 1000 -P 8 --seconds 5
while [ "$SECONDS" -lt "$end" ]; do
    bench --mix put:50,get:50 --no-fill -s 1000 -c 32 --rate "$rate" --seconds 120
    for size in 200 3000 1000; do
        bench --mix put:50,get:50 --no-fill -s "$size" -P 16 -c 64 --seconds 5
    done
done

python3 - "$work/sizes" "$work/results" "$memory" <<'P'
import json, sys
sizes = [float(line.split()[1]) for line in open(sys.argv[1])]
done = sum(json.loads(line)["operations"] for line in open(sys.argv[2]))
memory = float(sys.argv[3])
over = sum(size > 1.1 * memory for size in sizes)
print(f"{done:,} requests; {len(sizes):,} looks at the resident size of a peer told to keep to {memory:.0f} MiB:")
print(f"at most {max(sizes):.0f} MiB ({100 * max(sizes) / memory:.0f} %), {over} times above 110 %")
P
