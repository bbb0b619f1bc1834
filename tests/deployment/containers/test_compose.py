"""The services of compose.yaml, used from the host as its comments describe."""

import secrets
import select
import socket
import socketserver
import threading
from contextlib import ExitStack

import yaml
from engine import (
    DEPLOY,
    Container,
    Engine,
    documented,
    make_bucket,
    output,
    succeeded,
    until,
)

SERVICES = yaml.safe_load((DEPLOY / "compose.yaml").read_text())["services"]
SECRET = secrets.token_hex()


def create(engine: Engine, name: str) -> Container:
    service = SERVICES[name]
    container = engine.create(service.get("hostname", name), service["environment"], [name])
    for file in service["secrets"]:
        container.write(f"/run/secrets/{file}", SECRET)
    return container


def publish(host: tuple[str, int], target: tuple[str, int]) -> socketserver.TCPServer:
    """Forwards connections, as the engine does for a published port."""

    class Relay(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with socket.create_connection(target) as upstream:
                opposite = {self.request: upstream, upstream: self.request}
                while data := (source := select.select(list(opposite), [], [])[0][0]).recv(65536):
                    opposite[source].sendall(data)

    server = socketserver.ThreadingTCPServer(host, Relay)
    threading.Thread(target=server.serve_forever, daemon=True).start()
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
    with ExitStack() as cleanup:
        for name in SERVICES["form"]["depends_on"]:
            service, container = SERVICES[name], create(engine, name)
            container.start()
            published = [port.split(":") for port in service["ports"]]
            for ip, outside, inside in published:
                assert ip == "127.0.0.1"
                cleanup.callback(publish((ip, int(outside)), (container.ip, int(inside))).shutdown)
            assert service["environment"]["HENGE_HTTP_ADVERTISE"] == ":".join(published[0][:2]), "redirects must work on the host"
            assert service["environment"]["HENGE_RESP_ADVERTISE"] == ":".join(published[1][:2]), "so must Sentinel clients"
            assert service["environment"]["HENGE_RESP_SERIAL_ADVERTISE"] == ":".join(published[3][:2])
        peers = first, *_ = list(engine.containers)
        succeeded(create(engine, "form").run_once(SERVICES["form"]["command"]))
        until("a cluster of three", lambda: first.has_links(3))
        assert [container.check_health() for container in peers] == [0, 0, 0]

        command = documented("compose.yaml", "token create").partition(f" {first.hostname} ")[2].rstrip(")")
        token = succeeded(first.execute(*command.split()))
        script = "\n".join([f"token={token}", documented("compose.yaml", "curl"), documented("compose.yaml", "GET greeting")])
        assert output("sh", "-ec", script) == "hello"
        assert output("sh", "-ec", f"token={token}\n{documented('compose.yaml', 'LPUSH')}") == "1"
        make_bucket("compose.yaml", first)
        for number in (1, 2, 3):
            assert "<title>" in output("curl", "--fail", f"localhost:750{number}/")
            assert output("curl", "-o", "/dev/null", "-w", "%{http_code}", f"localhost:750{number}/kv/greeting") == "401"
            assert "NOAUTH" in output("redis-cli", "-p", f"760{number}", "GET", "greeting")
            assert "NOAUTH" in output("redis-cli", "-p", f"780{number}", "LLEN", "jobs")
            assert "AccessDenied" in output("curl", f"localhost:770{number}/files")
