# For the scripts beside it, which source it.

# Waits until a cluster is up, and ends the script if it does not come up.
wait_for_cluster() { # the id of `henge up`, the file with what it says
    for _ in $(seq 1200); do
        if grep -q 'The cluster is' "$2"; then return; fi
        kill -0 "$1" 2>/dev/null || break
        sleep 0.1
    done
    cat "$2" >&2
    exit 3
}
