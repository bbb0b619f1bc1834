#!/usr/bin/env bash
# Builds henge for a busy cluster: three peers show where a running one goes, first to the compiler (profile-guided optimisation), then to BOLT, which lays out
# the finished program once more. The result is `target/profiled/henge`, the same program, and quicker. It is built twice: some 20 to 30 minutes on two cores.
#
# Needs: llvm-profdata and llvm-bolt, 19 or newer (`apt-get install llvm-19 bolt-19`). Without llvm-bolt the compiler's part is done all the same.
# Settings by environment: LLVM (the folder with both programs), BASE_PORT (7900; the peers listen on loopback from there on, and are stopped at the end).
set -euo pipefail
cd "$(dirname "$0")/.."
source benches/cluster.sh

tool() { # name
    local tool version
    for tool in ${LLVM:+"$LLVM/$1"} "$(rustc --print target-libdir)/../bin/$1" /usr/lib/llvm-*/bin/"$1"; do
        version=$("$tool" --version 2>/dev/null | sed -n 's/.*LLVM version \([0-9]*\).*/\1/p') || true
        if [ "${version:-0}" -ge 19 ]; then echo "$tool"; return; fi
    done
}
profdata=$(tool llvm-profdata)
bolt=$(tool llvm-bolt)
[ -n "$profdata" ] || { echo "llvm-profdata 19 or newer is not there; apt-get install llvm-19, or say where it is: LLVM=…" >&2; exit 2; }

base=${BASE_PORT:-7900}
out=$PWD/target/profiled
built=$out/dist/henge
work=$(mktemp -d)
up=
# Only what was started here, by its id. A peer writes down where it has been when it stops.
stop() { if [ -n "$up" ]; then kill "$up" 2>/dev/null || true; wait "$up" 2>/dev/null || true; up=; fi; }
trap 'stop; rm -rf "$work"' EXIT
trap 'exit 130' INT TERM

work_with() { # a henge that writes down where it goes
    "$1" up --peers 3 --base-port "$base" --dir "$work/data" --sync interval:1000 >"$work/log" 2>&1 &
    up=$!
    wait_for_cluster "$up" "$work/log"
    for pipeline in 1 16; do
        for mix in put get put:50,get:50; do
            "$1" bench --peer "127.0.0.1:$((base + 1))" --mix "$mix" -P "$pipeline" -k 20000 --seconds 5
        done
    done
    # So much, and so much of it replaced, that segments have to be emptied.
    "$1" bench --peer "127.0.0.1:$((base + 1))" --mix put -k 50000 -s 4000 --seconds 20
    stop
    rm -r "$work/data"
}

quietly() { "$@" 2>"$work/log" || { cat "$work/log" >&2; exit 3; }; }

RUSTFLAGS="-Cprofile-generate=$work/ways" cargo build --profile dist --bin henge --target-dir "$out"
work_with "$built"
"$profdata" merge -o "$out/henge.profdata" "$work/ways"
# BOLT needs to know what refers to what.
RUSTFLAGS="-Cprofile-use=$out/henge.profdata ${bolt:+-Clink-arg=-Wl,--emit-relocs}" cargo build --profile dist --bin henge --target-dir "$out"

if [ -n "$bolt" ]; then
    mkdir "$work/blocks"
    quietly "$bolt" "$built" -o "$work/henge" -instrument --instrumentation-file="$work/blocks/of" --instrumentation-file-append-pid >/dev/null
    work_with "$work/henge"
    quietly "$(dirname "$bolt")/merge-fdata" "$work/blocks/"* >"$work/henge.fdata"
    quietly "$bolt" "$built" -o "$out/henge" -data="$work/henge.fdata" -reorder-blocks=ext-tsp -reorder-functions=cdsort -split-functions -split-all-cold \
        -split-eh -icf=1 -use-gnu-stack -update-debug-sections >/dev/null
else
    echo "llvm-bolt 19 or newer is not there (apt-get install bolt-19): the program is laid out by the compiler alone." >&2
    cp "$built" "$out/henge"
fi
echo "$out/henge is built."
