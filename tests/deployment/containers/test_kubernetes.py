"""The pods of kubernetes.yaml, set up as its comments describe, and rollout.sh."""

import json
import os
import re
import shlex
import signal
from pathlib import Path
from subprocess import CompletedProcess

import pytest
import yaml
from engine import (
    DEPLOY,
    Container,
    Engine,
    documented,
    make_bucket,
    output,
    run,
    succeeded,
    until,
)
from failover import survive_signal

FILE = "kubernetes.yaml"
NAMESPACE = "default"
SPECS = {(item["kind"], item["metadata"]["name"]): item["spec"] for item in yaml.safe_load_all((DEPLOY / FILE).read_text())}
SET = SPECS["StatefulSet", "henge"]
POD = SET["template"]["spec"]
(CONTAINER,) = POD["containers"]
PROXY_TEMPLATE = SPECS["DaemonSet", "henge-proxy"]["template"]
(PROXY,) = PROXY_TEMPLATE["spec"]["containers"]
FORM = shlex.split(documented(FILE, "henge form").partition(" -- ")[2])


def environment(name: str, container: dict = CONTAINER) -> dict[str, str]:
    fields, variables = {"metadata.name": name, "metadata.namespace": NAMESPACE}, {}
    for variable in container["env"]:
        value = variable.get("value") or fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
        variables[variable["name"]] = re.sub(r"\$\((\w+)\)", lambda reference: variables[reference[1]], value)
    return variables


def mount_secrets(pod: Container, directory: Path) -> None:
    """Mounts or updates the secret volumes as the kubelet does: each file is a link into `..data`, a link that is swapped."""
    names = {volume["name"]: volume["secret"]["secretName"] for volume in POD["volumes"]}
    for mount in CONTAINER["volumeMounts"]:
        if mount["name"] not in names:
            continue
        assert "subPath" not in mount
        volume = pod.path(mount["mountPath"])
        version = volume / f"..{os.urandom(4).hex()}"
        version.mkdir(parents=True)
        for key, source in re.findall(r"--from-file=(?:(\S+)=)?(\S+)", documented(FILE, f"secret generic {names[mount['name']]} ")):
            (version / (key or source)).write_bytes((directory / source).read_bytes())
            if not (link := volume / (key or source)).is_symlink():
                link.symlink_to(f"..data/{link.name}")
        (volume / "..next").symlink_to(version.name)
        (volume / "..next").rename(volume / "..data")


def passes(pod: Container, probe: str, container: dict = CONTAINER) -> bool:
    """The kubelet dials the pod's IP address, and does not verify certificates."""
    request = container[probe]["httpGet"]
    port = next(port["containerPort"] for port in container["ports"] if port["name"] == request["port"])
    return (
        run("curl", "--fail", "--insecure", f"{request.get('scheme', 'HTTP')}://{pod.ip}:{port}{request['path']}").returncode == 0
    )


def back_up(pod: Container) -> None:
    """Runs the command of the backup in a pod, which has its files, but without the credentials of a peer."""
    *_, deployment = yaml.safe_load_all((DEPLOY / "kubernetes-backup.yaml").read_text())
    (job,) = deployment["spec"]["template"]["spec"]["containers"]
    variables = [f"--unset={name}" for name in pod.environment if name.startswith("HENGE_")]
    variables += [f"{name}={pod.relocate(value)}" for name, value in environment("backup", job).items()]

    directory = pod.path("/data/backups")
    directory.mkdir()
    until_whole = '"$@" & until henge restore --verify . 2>/dev/null; do kill -0 $! || exit; sleep 0.2; done; kill $!; wait $!'
    assert "is whole" in succeeded(pod.execute("env", f"--chdir={directory}", *variables, "sh", "-c", until_whole, "sh", *job["command"]))


def create_secrets(directory: Path) -> None:
    output("sh", "-ec", f"{documented(FILE, 'openssl rand')}\n{documented(FILE, 'tls init')}", cwd=directory)


def start_pod(engine: Engine, ordinal: int) -> Container:
    name = f"henge-{ordinal}"
    host = f"{name}.{SET['serviceName']}.{NAMESPACE}.svc"
    pod = engine.create(name, environment(name), [host, f"{host}.cluster.local", f"henge.{NAMESPACE}.svc"])
    mount_secrets(pod, engine.directory)
    pod.start()
    return pod


def start_cluster(engine: Engine) -> list[Container]:
    pods = [start_pod(engine, ordinal) for ordinal in range(SET["replicas"])]
    for pod in pods:
        assert passes(pod, "startupProbe") and passes(pod, "livenessProbe") and not passes(pod, "readinessProbe")
    succeeded(pods[0].execute(*FORM))
    until("ready pods", lambda: pods[0].has_links(len(pods)) and all(passes(pod, "readinessProbe") for pod in pods))
    return pods


def start_proxy(engine: Engine) -> Container:
    variables = environment("henge-proxy", PROXY)
    proxy = engine.create("henge-proxy", variables, [f"henge-proxy.{NAMESPACE}.svc", variables["PEER_DNS"].split(":")[0]])
    mounts = {mount["name"]: mount["mountPath"] for mount in PROXY["volumeMounts"]}
    config = DEPLOY.parents[1] / documented(FILE, "configmap henge-proxy ").partition("--from-file=")[2]
    proxy.write(f"{mounts['config']}/{config.name}", config.read_text())
    proxy.write(f"{mounts['tls']}/ca.crt", (engine.directory / "tls/ca.pem").read_text())
    proxy.start_proxy(PROXY["args"])
    return proxy


def test_an_application_with_one_address_survives_a_frozen_pod(engine: Engine, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(engine.directory)
    create_secrets(engine.directory)
    proxy = start_proxy(engine)
    assert not passes(proxy, "readinessProbe", PROXY)
    pods = start_cluster(engine)

    push = shlex.split(documented(FILE, "LPUSH").replace("$(cat token)", Path("token").read_text().strip()))
    redis_cli = push[: push.index("LPUSH")]
    until("a ready proxy", lambda: passes(proxy, "readinessProbe", PROXY) and "PONG" in run(*redis_cli, "PING").stdout)
    assert output(*push) == "1"
    assert output(*redis_cli, "FLUSHDB") == "OK"

    pods.remove(survive_signal(redis_cli, pods, signal.SIGSTOP))
    make_bucket(FILE, pods[0])


def test_clients_use_the_proxy_of_their_own_node() -> None:
    service = SPECS["Service", "henge-proxy"]
    assert (service["internalTrafficPolicy"], service["selector"]) == ("Local", PROXY_TEMPLATE["metadata"]["labels"])
    assert [port["port"] for port in service["ports"]] == [port["containerPort"] for port in PROXY["ports"]]


def test_the_pods_form_a_cluster_with_tls_and_return_from_a_full_stop(engine: Engine) -> None:
    directory, service = engine.directory, f"henge.{NAMESPACE}.svc"
    create_secrets(directory)
    pods = first, *others = start_cluster(engine)

    ca, token = str(directory / "tls/ca.pem"), (directory / "token").read_text().strip()
    output("curl", "--fail", "--cacert", ca, "--oauth2-bearer", token, "-X", "PUT", "-d", "v", f"https://{service}:7501/kv/k")
    get = ["redis-cli", "--tls", "--cacert", ca, "-h", service, "-p", "7601", "GET", "k"]
    assert "NOAUTH" in output(*get)
    push = ["redis-cli", "--tls", "--cacert", ca, "-h", service, "-p", "7801", "--no-auth-warning", "-a", token, "LPUSH", "jobs", "a"]
    assert output(*push) == "1"
    assert run("curl", "--fail", f"http://{service}:7501/healthz").returncode != 0
    back_up(first)
    succeeded(first.execute("henge", "cluster", "can-stop", "henge-0", "--wait"))
    assert [port["port"] for port in SPECS["Service", "henge"]["ports"]] == [port["containerPort"] for port in CONTAINER["ports"]]

    output("sh", "-c", f"{documented(FILE, 'tls init')} --renew", cwd=directory)
    mount_secrets(first, directory)
    pause = CONTAINER["lifecycle"]["preStop"]["exec"]["command"]
    succeeded(first.execute(*pause))
    # A peer drains for up to 17 s, flushes for 10 s, and waits 2 s for its clients.
    assert int(pause[-1]) + 29 < POD["terminationGracePeriodSeconds"]
    renewed = (directory / "tls/henge.pem").read_text()
    until("the new certificate", lambda: renewed in output("openssl", "s_client", "-connect", f"{first.ip}:7501", input=""))

    for pod in pods:
        pod.stop()
    first.start()
    assert passes(first, "livenessProbe") and not passes(first, "readinessProbe")
    assert SET["podManagementPolicy"] == "Parallel", "the controller would wait forever for the first pod to be ready"
    for pod in others:
        pod.start()
    until("ready pods", lambda: all(passes(pod, "readinessProbe") for pod in pods))
    assert output(*get, env=os.environ | {"REDISCLI_AUTH": token}) == "v"

    first.lose_volume()
    first.start()
    assert first.execute(*FORM).returncode == 4 and not passes(first, "readinessProbe")
    first.stop()
    variable, _, value = shlex.split(documented(FILE, "HENGE_REPLACE="))[4].partition("=")
    first.environment[variable] = value.replace("$(HENGE_NAME)", first.environment["HENGE_NAME"])
    first.start()
    # One link makes the pod ready, but until its repair ends, a read needs both other owners.
    until("the replacement", lambda: first.has_links(len(pods)) and passes(first, "readinessProbe"))
    assert output(*get, env=os.environ | {"REDISCLI_AUTH": token}) == "v"


def test_only_evictions_replace_pods_and_the_budget_limits_them() -> None:
    assert SET["updateStrategy"]["type"] == "OnDelete", "with Parallel, a RollingUpdate stops a pod while another is down"
    budget = SPECS["PodDisruptionBudget", "henge"]
    assert (budget["maxUnavailable"], budget["selector"]["matchLabels"]) == (1, SET["template"]["metadata"]["labels"])
    assert budget["unhealthyPodEvictionPolicy"] == "AlwaysAllow", "with two pods unready, rollout.sh could evict neither"
    assert CONTAINER["readinessProbe"]["httpGet"]["path"] == "/readyz/serial", "rollout.sh evicts unready pods, even if they serve"
    assert POD["securityContext"]["seccompProfile"] == {"type": "RuntimeDefault"}


def roll_out(
    directory: Path, observed: int, available: int | str, outdated: str, evict: str, can_stop: str = "true"
) -> CompletedProcess[str]:
    """Runs one round against a stub of kubectl. If the script goes to sleep, it ends with code 9."""
    stubs = f"""
        kubectl() {{
            case "$*" in
                "-n prod get statefulset henge "*) echo prod,2,{observed},new,3,{available} ;;
                "-n prod get pods -l app=henge,controller-revision-hash!=new "*) echo {outdated} ;;
                "-n prod create --raw /api/v1/namespaces/prod/pods/"*/eviction*) {evict} ;;
                "-n prod exec henge-0 -- henge cluster can-stop henge-0") {can_stop} ;;
                *) exit 1 ;;
            esac
        }}
        sleep() {{ exit 9; }}
        export -f kubectl sleep
        touch evictions
        "$0" -n prod
    """
    return run("bash", "-c", stubs, DEPLOY / "rollout.sh", cwd=directory)


@pytest.mark.parametrize(("reason", "code"), [("TooManyRequests", 9), ("Forbidden", 1)])
def test_the_rollout_waits_for_the_budget_but_not_for_a_permission(tmp_path: Path, reason: str, code: int) -> None:
    error = f"Error from server ({reason})"
    result = roll_out(tmp_path, 2, 3, "henge-0,True,", f"cat; echo '{error}' >&2; false")
    assert (result.returncode, result.stderr) == (code, f"cannot evict henge-0: {error}\n")


@pytest.mark.parametrize(
    ("answer", "exit_code", "code"),
    [
        ("cannot be stopped safely", 3, 9),
        ("(Forbidden)", 1, 1),
        ("can never be stopped", 4, 1),
        ("no member has this name", 2, 1),
    ],
)
def test_the_rollout_evicts_no_pod_that_the_cluster_cannot_spare(tmp_path: Path, answer: str, exit_code: int, code: int) -> None:
    result = roll_out(tmp_path, 2, 3, "henge-0,True,", "cat >> evictions", f"echo '{answer}' >&2; return {exit_code}")
    assert (result.returncode, "henge-0" in (tmp_path / "evictions").read_text()) == (code, False)


@pytest.mark.parametrize(
    ("observed", "available", "outdated", "evicted"),
    [
        (2, 3, "henge-0,True, henge-1,True, henge-2,True,", ["henge-0"]),
        (2, 2, "henge-0,True, henge-1,False, henge-2,True,", ["henge-1"]),
        (2, 2, "henge-0,True, henge-2,True,", []),
        (2, 3, "henge-0,True,2026-01-01T00:00:00Z henge-1,True,", []),
        (2, 3, "henge-0,True, henge-1,True,2026-01-01T00:00:00Z", []),
        (2, 1, "henge-0,True, henge-1,False, henge-2,False,", ["henge-1"]),
        (2, "", "henge-0,False, henge-1,False, henge-2,False,", ["henge-0"]),
        (2, 1, "henge-0,False,2026-01-01T00:00:00Z henge-1,True, henge-2,False,", ["henge-2"]),
        (2, "", "", []),
        (1, 3, "", []),
        (2, 3, "", None),
    ],
)
def test_one_round_of_the_rollout(
    tmp_path: Path, observed: int, available: int | str, outdated: str, evicted: list[str] | None
) -> None:
    """`evicted` is None if the rollout is complete."""
    result = roll_out(tmp_path, observed, available, outdated, "cat >> evictions; echo >> evictions")
    assert result.returncode == (0 if evicted is None else 9), result
    assert [json.loads(line)["metadata"]["name"] for line in (tmp_path / "evictions").read_text().splitlines()] == (evicted or [])
