# shellcheck shell=bash
# Functions for the guide's experiments: `source docs/guide/lab.sh`. Needs bash 4.2, henge, curl and jq.

# Data directories and logs.
lab=$PWD/target/lab
# As with `henge up`, peer-N listens at this port + N, for HTTP 100 higher, and for Redis clients 200 and 400 higher.
lab_port=${LAB_BASE_PORT:-7400}
# By name: the process ids of this shell's children, and whether each peer is running, paused or crashed.
declare -gA lab_children lab_peers
# The --zone-delay of `fresh`, which `start` repeats.
lab_zone_delay=0

# fresh FLAGS...: replaces the previous cluster by an empty one from `henge up FLAGS...`.
fresh() {
    local dir
    teardown
    lab_zone_delay=0
    if [[ $* =~ --zone-delay[\ =]([^ ]+) ]]; then lab_zone_delay=${BASH_REMATCH[1]}; fi
    rm -rf "$lab" && mkdir -p "$lab" || return
    launch up grep -qs 'The cluster is formed' "$lab/up.log" -- up --dir "$lab" --base-port "$lab_port" "$@" || return
    for dir in "$lab"/peer-*/; do mark "$(basename "$dir")" running; done
    await in_sync
}

# teardown: stops everything that `fresh` and `start` have started.
teardown() {
    local peer
    for peer in $(peers paused); do kill -CONT "$(<"$lab/$peer/LOCK")"; done
    if ((${#lab_children[@]} > 0)); then
        kill "${lab_children[@]}" 2>/dev/null
        wait "${lab_children[@]}" 2>/dev/null
    fi
    lab_children=() lab_peers=()
}
trap teardown EXIT

# start PEER: starts a peer that has crashed, or a new one.
start() {
    local flags=(--listen "$(address "$1")" --http "$(address "$1" 100)" --resp "$(address "$1" 200)")
    flags+=(--resp-serial "$(address "$1" 400)" --zone-delay "$lab_zone_delay")
    launch "$1" http_get "$1" healthz -- serve --dir "$lab/$1" "${flags[@]}" && mark "$1" running && await links_settled
}

# crash PEER...: kills the peers without warning.
crash() {
    local peer pid
    for peer; do
        pid=$(<"$lab/$peer/LOCK") || return
        { kill -KILL "$pid" && wait "$pid"; } 2>/dev/null
        unset "lab_children[$peer]"
        mark "$peer" crashed
        await fails kill -0 "$pid"
    done
    await links_settled
}

# pause PEER, resume PEER: freezes the process, and lets it continue. Its connections stay open.
pause() { kill -STOP "$(<"$lab/$1/LOCK")" && mark "$1" paused; }
resume() { kill -CONT "$(<"$lab/$1/LOCK")" && mark "$1" running && await links_settled; }

# address PEER [OFFSET]: prints the peer's HOST:PORT.
address() { echo "127.0.0.1:$((lab_port + ${1#peer-} + ${2:-0}))"; }

# http_get PEER PATH: prints the response of the peer's HTTP frontend.
http_get() { curl -sSf --max-time 30 --noproxy '*' "http://$(address "$1" 100)/$2"; }

# metric PEER NAME: prints the peer's metric henge_NAME, summed over its labels. That is 0 if it has no series yet.
metric() {
    http_get "$1" metrics |
        awk -v name="henge_$2" '$1 == name || index($1, name "{") == 1 { sum += $2 } END { if (!NR) exit 1; printf "%.0f\n", sum }'
}

# await COMMAND...: repeats the command until it succeeds, for up to a minute, and prints its last output.
await() {
    local output deadline=$((SECONDS + 60))
    until output=$("$@" 2>/dev/null); do
        ((SECONDS < deadline)) || { echo "timed out waiting for: $*" >&2 && return 1; }
        sleep 0.2
    done
    [[ -z $output ]] || echo "$output"
}

# Conditions for `await`: `fails COMMAND...`, `prints TEXT COMMAND...`, and anti-entropy has found no difference anywhere.
fails() { ! "$@" >/dev/null; }
prints() { [[ $("${@:2}") == "$1" ]]; }
in_sync() { every_peer '.in_step == .shared'; }

# The rest is internal.

# launch NAME CONDITION... -- ARGUMENTS...: runs henge in the background until the condition holds. If it exits, shows why.
launch() {
    local name=$1 condition=()
    while shift && [[ $1 != -- ]]; do condition+=("$1"); done
    # The braces hide the job number that an interactive shell would print.
    { henge "${@:2}" >>"$lab/$name.log" 2>&1 </dev/null & } 2>/dev/null
    lab_children[$name]=$!
    await exited_or "$!" "${condition[@]}" || return
    kill -0 "${lab_children[$name]}" 2>/dev/null && return
    unset "lab_children[$name]"
    tail -1 "$lab/$name.log" >&2
    return 1
}
exited_or() { fails kill -0 "$1" || "${@:2}" >/dev/null; }

# mark PEER STATE: records the state, and points the henge command at the running peers.
mark() {
    local peer
    lab_peers[$1]=$2
    HENGE_PEER=$(for peer in $(peers running); do address "$peer"; done | paste -sd,)
    export HENGE_PEER=${HENGE_PEER:-$(address "$1")}
}

peers() {
    local peer
    for peer in "${!lab_peers[@]}"; do [[ ${lab_peers[$peer]} != "$1" ]] || echo "$peer"; done | sort
}

# every_peer FILTER [OPTIONS...]: succeeds if the jq filter is true of the status of every running peer.
every_peer() {
    local peer
    for peer in $(peers running); do
        [[ $(http_get "$peer" status | jq "$@") == true ]] || return
    done
}

links_settled() {
    # shellcheck disable=SC2016 # The variables are jq's.
    every_peer 'all(.links[]; if .name | IN($running | splits("\n")) then .up and .state != "dead"
        elif .name | IN($crashed | splits("\n")) then .up | not else true end)' \
        --arg running "$(peers running)" --arg crashed "$(peers crashed)"
}
