#!/usr/bin/env bash
# Compares the Redis commands of two builds, each with three peers (N=3, R=W=2) and clients at all of them: on distinct keys, and on
# one hot key. The builds take turns, and each cell is the median of its runs. Requests that fail are counted apart from the rate.
#
# Needs target/dist/henge (or HENGE=...), another build in BASELINE=..., and python3.
# Settings by environment: SECONDS_EACH (1), REPEATS (6), CELLS (a regular expression for their names), KEYS (50000), SYNC (always),
# BASE_PORT (7700). Everything listens on loopback.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=/dev/null
source benches/cluster.sh

declare -A program=([henge]=${HENGE:-target/dist/henge} [baseline]=${BASELINE:?set it to the build to compare with})
declare -A base=([henge]=${BASE_PORT:-7700} [baseline]=$((${BASE_PORT:-7700} + 10)))
builds=(henge baseline)
work=$(mktemp -d)
trap 'jobs -p | xargs -r kill; wait; rm -rf "$work"' EXIT

for build in "${builds[@]}"; do
    "${program[$build]}" up --peers 3 --base-port "${base[$build]}" --sync "${SYNC:-always}" --dir "$work/$build" >"$work/$build.log" 2>&1 &
    wait_for_cluster $! "$work/$build.log"
done

load() { # BUILD SCRIPT OPTIONS...
    local port=${base[$1]}
    python3 benches/resp/load.py "${@:2}" --keys "${KEYS:-50000}" --ports $((port + 201)) $((port + 202)) $((port + 203))
}

# NAME|CLIENTS|PIPELINE|SCRIPT
cells=()
for pipeline in 16 1; do
    for script in 'SET key:# VALUE' 'GET key:#' 'INCR counter:#' 'HSET hash:# field VALUE' 'DEL deleted:#'; do
        cells+=("${script%% *} c50 P$pipeline|50|$pipeline|$script")
    done
done
cells+=(
    'SET c1|1|1|SET key:# VALUE'
    'INCR c1|1|1|INCR counter:#'
    'hot block|48|1|MULTI; INCR limit; EXPIRE limit 3600 NX; EXEC'
    'hot HINCRBY|48|1|HINCRBY hash field 1'
    'hot INCR|48|1|INCR counter'
    'hot SET|48|1|SET key VALUE'
)
mapfile -t cells < <(printf '%s\n' "${cells[@]}" | awk -F '|' -v wanted="${CELLS:-.}" '$1 ~ wanted')

# Every run then finds its keys, whichever cells are selected and however fast the build is.
for build in "${builds[@]}"; do
    for script in 'SET key:# VALUE' 'INCR counter:#' 'HSET hash:# field VALUE'; do load "$build" "$script" --once >/dev/null; done
done

# The build that goes second shares the disk with the background work of the other, so the order alternates.
for _ in $(seq "${REPEATS:-6}"); do
    for cell in "${cells[@]}"; do
        IFS='|' read -r name clients pipeline script <<<"$cell"
        for build in "${builds[@]}"; do
            options=(--clients "$clients" --pipeline "$pipeline" --seconds "${SECONDS_EACH:-1}")
            if [[ $script == DEL* ]]; then
                # Deleting a missing key would write nothing.
                load "$build" 'SET deleted:# VALUE' --once >/dev/null
                options+=(--once)
            fi
            load "$build" "$script" "${options[@]}" >>"$work/$name.$build"
        done
    done
    builds=("${builds[1]}" "${builds[0]}")
done

middle() { # FILE COLUMN
    cut -d ' ' -f "$2" "$work/$1" | median
}

printf '%-14s %28s %14s %19s %19s\n' '' 'per second' 'ratio by round' 'median ms' errors
printf '%-14s %10s %10s %6s %14s %9s %9s %9s %9s\n' '' henge baseline ratio 'min-max' henge baseline henge baseline
for cell in "${cells[@]}"; do
    name=${cell%%|*}
    paste -d ' ' "$work/$name.henge" "$work/$name.baseline" | awk -v name="$name" \
        -v ours="$(middle "$name.henge" 1)" -v theirs="$(middle "$name.baseline" 1)" \
        -v our_ms="$(middle "$name.henge" 2)" -v their_ms="$(middle "$name.baseline" 2)" '
        { ratio = $1 / $4; our_errors += $3; their_errors += $6 }
        NR == 1 || ratio < min { min = ratio }
        NR == 1 || ratio > max { max = ratio }
        END {
            printf "%-14s %10.0f %10.0f %6.2f %14s %9.3f %9.3f %9d %9d\n",
                name, ours, theirs, ours / theirs, sprintf("%.2f-%.2f", min, max), our_ms, their_ms, our_errors, their_errors
        }'
done
if [[ -f "$work/hot block.henge" && -f "$work/hot HINCRBY.henge" ]]; then
    for build in henge baseline; do
        awk -v build="$build" -v block="$(middle "hot block.$build" 1)" -v hincrby="$(middle "hot HINCRBY.$build" 1)" \
            'BEGIN { printf "hot block / hot HINCRBY, %s: %.2f\n", build, block / hincrby }'
    done
fi
