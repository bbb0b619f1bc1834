#!/usr/bin/env bash
# Replaces the outdated pods of the StatefulSet in kubernetes.yaml, one at a time. Arguments go to kubectl, as in `-n prod`.
#
# It evicts pods instead of deleting them, so the disruption budget applies: while one pod is down, no ready one is stopped. Nor is
# one that the cluster cannot spare. The script waits for as long as that takes, and can be interrupted and run again.
set -euo pipefail
kubectl=(kubectl "$@")

# evict NAMESPACE POD
evict() {
    local error
    error=$(printf '{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "%s"}}' "$2" |
        "${kubectl[@]}" create --raw "/api/v1/namespaces/$1/pods/$2/eviction" -f - 2>&1 >/dev/null) && return
    echo "cannot evict $2: $error" >&2
    # Waiting helps if the budget has refused, but not if a permission is missing.
    [[ $error != *"(Forbidden)"* ]] || exit 1
    return 1
}

# can_stop POD
can_stop() {
    local answer code
    answer=$("${kubectl[@]}" exec "$1" -- henge cluster can-stop "$1" 2>&1) && return
    code=$?
    echo "$answer" >&2
    # Waiting does not help if henge refuses (4) or does not know the member (2), or if a permission is missing.
    [[ $code != [24] && $answer != *"(Forbidden)"* ]] || exit 1
    return 1
}

set_fields='{.metadata.namespace},{.metadata.generation},{.status.observedGeneration},{.status.updateRevision},'
set_fields+='{.spec.replicas},{.status.availableReplicas}'
pod_fields='{.metadata.name},{.status.conditions[?(@.type=="Ready")].status},{.metadata.deletionTimestamp}'

reported=
while true; do
    state=$("${kubectl[@]}" get statefulset henge -o "jsonpath=$set_fields")
    IFS=, read -r namespace generation observed revision replicas available <<<"$state"
    # Until the controller has seen the latest change, the revision is the previous one.
    if [[ $generation == "$observed" ]]; then
        outdated=$("${kubectl[@]}" get pods -l "app=henge,controller-revision-hash!=$revision" \
            -o "jsonpath={range .items[*]}$pod_fields{\"\\n\"}{end}")
        progress="${available:=0} of $replicas pods are available, $(wc -w <<<"$outdated") outdated"
        [[ $progress == "$reported" ]] || echo "$progress"
        reported=$progress
        if [[ -z $outdated ]] && ((available >= replicas)); then
            exit
        fi
        # The controller may not have noticed yet that a pod is terminating.
        for pod in $outdated; do
            [[ $pod == *, ]] || available=0
        done
        for pod in $outdated; do
            IFS=, read -r name ready deleted <<<"$pod"
            [[ -z $deleted ]] || continue
            # Replacing a pod that is down costs nothing, and the new revision may be what repairs it.
            if [[ $ready != True ]] || { ((available >= replicas)) && can_stop "$name"; }; then
                evict "$namespace" "$name" && echo "replacing $name" && break
            fi
        done
    fi
    sleep 2
done
