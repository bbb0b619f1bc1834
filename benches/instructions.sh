#!/usr/bin/env bash
# How many instructions a request costs three peers together, and where: figures that hardly depend on what else the machine does, unlike times.
# 64 connections for gets, 8 for puts, which would else be sent again before they are acknowledged; pipelines of 16, values of 100 bytes.
# Usage: benches/instructions.sh [put|get] [native|redis]
#        benches/instructions.sh incr|hset   (needs redis-benchmark; 1,000 commands for each of SECONDS_EACH, on 10,000 existing keys)
#
# Needs: a built `target/dist/henge` (or HENGE=…), valgrind, python3. Settings by environment: SECONDS_EACH (30; the peers are some hundred times
# slower than usual), BASE_PORT (7800), LEAST (functions with a smaller share of it all are not shown, in percent: 3).
set -euo pipefail
cd "$(dirname "$0")/.."
source benches/cluster.sh

henge=${HENGE:-target/dist/henge}
what=${1:-put}
base=${BASE_PORT:-7800}
protocol=()
[ "${2:-native}" = native ] || protocol=(--redis "127.0.0.1:$((base + 201))")
if [ "$what" = get ]; then connections=64; else connections=8; fi
[ -x "$henge" ] || { echo "$henge is not there; cargo build --profile dist makes it" >&2; exit 2; }
command -v valgrind >/dev/null || { echo "valgrind is not there; apt-get install valgrind" >&2; exit 2; }

work=$(mktemp -d)
up=
trap '[ -z "$up" ] || { kill "$up" 2>/dev/null; wait "$up" 2>/dev/null; } || true; rm -rf "$work"' EXIT
trap 'exit 130' INT TERM

valgrind --tool=callgrind --trace-children=yes --instr-atstart=no --callgrind-out-file="$work/calls.%p" \
    "$henge" up --peers 3 --base-port "$base" --dir "$work/data" --sync interval:1000 >"$work/log" 2>&1 &
up=$!
wait_for_cluster "$up" "$work/log"
peers=$(cat "/proc/$up/task/"*/children)

bench() { "$henge" --json --peer "127.0.0.1:$((base + 1))" bench -c "$connections" -P 16 -k 100000 -s 100 --warm-up 0 "$@"; }
count() { for pid in $peers; do callgrind_control --instr="$1" "$pid" >/dev/null 2>&1; done; }
update() { redis-benchmark -q -p "$((base + 201))" -c "$connections" -P 16 -r 10000 -n "$1" "${command[@]}" >/dev/null; }
if [ "$what" = incr ] || [ "$what" = hset ]; then
    command=("$what" key:__rand_int__)
    [ "$what" = incr ] || command+=(field "$(printf '%0100d' 0)")
    commands=$((${SECONDS_EACH:-30} * 1000))
    update 40000
    count on
    update "$commands"
    echo "{\"operations\": $commands}" >"$work/result"
else
    # This writes all keys first.
    bench --mix get --seconds 2 >/dev/null
    count on
    bench "${protocol[@]}" --no-fill --mix "$what" --seconds "${SECONDS_EACH:-30}" >"$work/result"
fi
count off
kill "$up"
wait "$up" || true
up=

python3 - "$work" "$what" "${LEAST:-3}" $peers <<'P'
import collections, json, re, sys

work, what, least, *peers = sys.argv[1:]
requests = json.load(open(f"{work}/result"))["operations"]
total, within = 0, collections.Counter()
for peer in peers:
    names, caller, called, is_call = {}, None, None, False

    def name(text):
        number, given = re.match(r"\((\d+)\)(?: (.*))?", text).groups()
        # A function that calls itself has a name for each depth.
        names.setdefault(number, re.sub(r"'\d+$", "", given or ""))
        return names[number]

    for line in open(f"{work}/calls.{peer}"):
        if line.startswith("fn="):
            caller = name(line[3:].strip())
        elif line.startswith("cfn="):
            called = name(line[4:].strip())
        elif line.startswith("calls="):
            is_call = True
        elif line[0] in "0123456789+-*":
            instructions = int(line.split()[1])
            if not is_call:
                total += instructions
            elif called != caller:
                within[called] += instructions
            is_call = False
print(f"{total / requests:,.0f} instructions for each {what}, of {requests:,}; of them within")
for function, instructions in within.most_common():
    if instructions >= float(least) / 100 * total:
        print(f"{instructions / requests:10,.0f} {100 * instructions / total:4.0f} %  {function}")
P
