"""The services of compose.yaml, used from the host and from another container as its comments describe."""

import re
import select
import signal
import socket
import socketserver
import threading
from contextlib import ExitStack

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

COMPOSE = yaml.safe_load((DEPLOY / "compose.yaml").read_text())
SERVICES = COMPOSE["services"]
PROXY = SERVICES["henge-proxy"]


@pytest.fixture(autouse=True)
def env_file(engine: Engine) -> None:
    add_secrets(engine)


def add_secrets(engine: Engine) -> None:
    output("sh", "-ec", documented("compose.yaml", "umask"), cwd=engine.directory)


def secrets(engine: Engine) -> dict[str, str]:
    return dict(line.split("=", 1) for line in (engine.directory / ".env").read_text().splitlines())


def interpolate(engine: Engine, text: str) -> str:
    """Expands `${NAME}`, `${NAME:?error}` and `${NAME:-default}` from .env."""

    def expand(reference: re.Match[str]) -> str:
        name, default = reference.groups()
        return secrets(engine).get(name, default) if default else secrets(engine)[name]

    return re.sub(r"\$\{(\w+)(?::-(.*?)|:\?.*?)?\}", expand, text).replace("$$", "$")


def create(engine: Engine, name: str) -> Container:
    service = SERVICES[name]
    environment = {variable: interpolate(engine, value) for variable, value in service["environment"].items()}
    container = engine.create(service.get("hostname", name), environment, [name])
    for file in service.get("secrets", []):
        container.write(f"/run/secrets/{file}", secrets(engine)[COMPOSE["secrets"][file]["environment"]])
    return container


def up(engine: Engine) -> tuple[Container, list[Container]]:
    """Starts the proxy and the peers. The proxy comes first, so that only the name server can tell it their addresses."""
    proxy = create(engine, "henge-proxy")
    source, target, _ = PROXY["volumes"][0].split(":")
    proxy.write(target, (DEPLOY / source).read_text())
    proxy.health_check = [interpolate(engine, word) for word in PROXY["healthcheck"]["test"][1:]]
    proxy.start_proxy(PROXY["command"])
    assert proxy.check_health() != 0

    peers = [create(engine, name) for name in SERVICES["form"]["depends_on"]]
    for peer in peers:
        peer.start()
    succeeded(create(engine, "form").run_once(SERVICES["form"]["command"]))
    until("a cluster of three", lambda: peers[0].has_links(3))
    until("a healthy proxy", lambda: proxy.check_health() == 0)
    return proxy, peers


def publish(host: tuple[str, int], target: tuple[str, int]) -> socketserver.TCPServer:
    """Forwards connections, as the engine does for a published port."""

    class Relay(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with socket.create_connection(target) as upstream:
                opposite = {self.request: upstream, upstream: self.request}
                while data := (source := select.select(list(opposite), [], [])[0][0]).recv(65536):
                    opposite[source].sendall(data)

    server = socketserver.ThreadingTCPServer(host, Relay)
    threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.05}, daemon=True).start()
    return server


def test_a_peer_that_loses_its_volume_forms_no_cluster_and_is_replaced(engine: Engine) -> None:
    first, second, third = (create(engine, name) for name in SERVICES["form"]["depends_on"])
    form, command = create(engine, "form"), SERVICES["form"]["command"]
    first.start()
    second.start()
    assert form.run_once(command).returncode == 3 and SERVICES["form"]["restart"].startswith("on-failure")
    third.start()
    succeeded(form.run_once(command))
    until("a cluster of three", lambda: first.has_links(3))
    succeeded(first.execute("henge", "put", "k", "v"))

    first.lose_volume()
    first.start()
    assert form.run_once(command).returncode == 4
    assert first.execute("henge", "put", "k", "lost").returncode == 3
    assert "--replace henge-1" in succeeded(second.execute("henge", "status", "--wide"))

    first.stop()
    first.environment |= yaml.safe_load(documented("compose.yaml", "HENGE_REPLACE"))
    first.start()
    until("the replacement", lambda: first.has_links(3))
    assert "nothing to do" in succeeded(form.run_once(command))
    assert succeeded(first.execute("henge", "get", "k")) == "v"


def test_the_host_reaches_the_console_http_redis_and_s3_but_only_with_a_token(engine: Engine) -> None:
    proxy, peers = up(engine)
    first = peers[0]
    until("HTTP", lambda: run("curl", "--fail", f"{proxy.ip}:7500/healthz").returncode == 0)
    until("the sharded port", lambda: "NOAUTH" in run("redis-cli", "-h", proxy.ip, "-p", "7600", "GET", "greeting").stdout)
    with ExitStack() as cleanup:
        for container in (proxy, *peers):
            for ip, outside, inside in (port.split(":") for port in SERVICES[container.hostname]["ports"]):
                assert ip == "127.0.0.1"
                cleanup.callback(publish((ip, int(outside)), (container.ip, int(inside))).shutdown)
        assert [container.check_health() for container in peers] == [0, 0, 0]

        command = documented("compose.yaml", "token create").partition(f" {first.hostname} ")[2].rstrip(")")
        token = succeeded(first.execute(*command.split()))
        script = "\n".join([f"token={token}", documented("compose.yaml", "curl"), documented("compose.yaml", "GET greeting")])
        assert output("sh", "-ec", script) == "hello"
        assert output("sh", "-ec", f"token={token}\n{documented('compose.yaml', 'LPUSH')}") == "1"
        make_bucket("compose.yaml", first)
        for number in (0, 1, 2, 3):
            assert "<title>" in output("curl", "--fail", f"localhost:750{number}/")
            assert output("curl", "-o", "/dev/null", "-w", "%{http_code}", f"localhost:750{number}/kv/greeting") == "401"
            assert "NOAUTH" in output("redis-cli", "-p", f"760{number}", "GET", "greeting")
            assert "NOAUTH" in output("redis-cli", "-p", f"780{number}", "LLEN", "jobs")
            assert "AccessDenied" in output("curl", f"localhost:770{number}/files")


def test_an_application_with_one_address_survives_a_killed_peer(engine: Engine) -> None:
    _, peers = up(engine)
    names = ["REDIS_URL", "AWS_ENDPOINT_URL", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"]
    settings = yaml.safe_load(interpolate(engine, "\n".join(documented("compose.yaml", name) for name in names)))
    inside = ["nsenter", f"--net={engine.create('application', {}).network}"]
    redis_cli = [*inside, "redis-cli", "-u", settings["REDIS_URL"]]
    credentials = f"{settings['AWS_ACCESS_KEY_ID']}:{settings['AWS_SECRET_ACCESS_KEY']}"
    s3 = [*inside, "curl", "--fail-with-body", "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", credentials]
    s3 += ["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]
    bucket = f"{settings['AWS_ENDPOINT_URL']}/files"

    assert output(*redis_cli, "FLUSHDB") == "OK"
    host, port = output(*redis_cli, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster").split()
    assert output(*redis_cli, "-h", host, "-p", port, "PING") == "PONG", "other containers must reach the advertised address"
    output(*s3, "-X", "PUT", bucket)
    output(*s3, "-X", "PUT", "-d", "before", f"{bucket}/old")
    assert output(*redis_cli, "FLUSHALL") == "OK"
    assert "flushing is disabled" in run(*redis_cli, "-h", peers[0].ip, "-p", "7601", "FLUSHALL").stdout
    shown = succeeded(peers[0].execute("sh", "-ec", "henge config; henge status --wide; henge status --json; henge token list"))

    survive_signal(redis_cli, peers, signal.SIGKILL)
    until("S3 at another peer", lambda: run(*s3, bucket).returncode == 0)
    output(*s3, "-X", "PUT", "-d", "after", f"{bucket}/new")
    assert [output(*s3, f"{bucket}/{name}") for name in ("old", "new")] == ["before", "after"]

    shown += "".join(container.log() for container in engine.containers)
    assert [name for name, secret in secrets(engine).items() if secret in shown] == []


def test_the_first_command_keeps_existing_secrets_and_hides_them_from_other_users(engine: Engine) -> None:
    file = engine.directory / ".env"
    assert file.stat().st_mode & 0o077 == 0
    names = secrets(engine).keys()

    file.write_text("CLUSTER_SECRET=of+a/running+cluster=\n")
    add_secrets(engine)
    assert secrets(engine).keys() == names and secrets(engine)["CLUSTER_SECRET"] == "of+a/running+cluster="
