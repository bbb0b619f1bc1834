"""The services of compose.yaml, used from the host as its comments describe."""

import secrets
import select
import socket
import socketserver
import threading
from contextlib import ExitStack

import yaml
from engine import DEPLOY, Engine, documented, make_bucket, output, succeeded, until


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


def test_the_host_reaches_the_console_http_redis_and_s3_but_only_with_a_token(engine: Engine) -> None:
    services, secret = yaml.safe_load((DEPLOY / "compose.yaml").read_text())["services"], secrets.token_hex()
    with ExitStack() as cleanup:
        for name, service in services.items():
            container = engine.create(service["hostname"], service["environment"], [name])
            for file in service["secrets"]:
                container.write(f"/run/secrets/{file}", secret)
            container.start()
            published = [port.split(":") for port in service["ports"]]
            for ip, outside, inside in published:
                assert ip == "127.0.0.1"
                cleanup.callback(publish((ip, int(outside)), (container.ip, int(inside))).shutdown)
            assert service["environment"]["HENGE_HTTP_ADVERTISE"] == ":".join(published[0][:2]), "redirects must work on the host"
            assert service["environment"]["HENGE_RESP_ADVERTISE"] == ":".join(published[1][:2]), "so must Sentinel clients"
        first = engine.containers[0]
        until("a cluster of three", lambda: first.has_links(3))
        assert [container.check_health() for container in engine.containers] == [0, 0, 0]

        create = documented("compose.yaml", "token create").partition(f" {first.hostname} ")[2].rstrip(")")
        token = succeeded(first.execute(*create.split()))
        script = "\n".join([f"token={token}", documented("compose.yaml", "curl"), documented("compose.yaml", "redis-cli")])
        assert output("sh", "-ec", script) == "hello"
        make_bucket("compose.yaml", first)
        for number in (1, 2, 3):
            assert "<title>" in output("curl", "--fail", f"localhost:750{number}/")
            assert output("curl", "-o", "/dev/null", "-w", "%{http_code}", f"localhost:750{number}/kv/greeting") == "401"
            assert "NOAUTH" in output("redis-cli", "-p", f"760{number}", "GET", "greeting")
            assert "AccessDenied" in output("curl", f"localhost:770{number}/files")
