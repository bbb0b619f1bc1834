"""The Containerfile's entry point, variables and health check."""

import json
import secrets
import signal

import pytest
from engine import Container, Engine, documented, output, succeeded, until

CONFIG = "/etc/henge/henge.toml"


def configure(container: Container, **options: str) -> None:
    container.write(
        CONFIG, "".join(f'{name.replace("_", "-")} = "{container.relocate(value)}"\n' for name, value in options.items())
    )


def test_the_image_runs_without_options(engine: Engine) -> None:
    container = engine.create("box", {})
    container.start()
    ready = next(line["fields"] for line in map(json.loads, container.log().splitlines()) if line["fields"]["message"] == "ready")
    assert (ready["name"], ready["address"], ready["dir"]) == ("box", "127.0.0.1:7401", str(container.path("/data")))
    assert container.check_health() == 0
    container.stop()


@pytest.mark.parametrize("given_by", ["argument", "argument below an init program", "variable"])
def test_a_configuration_file_applies_to_the_peer_and_its_health_check(engine: Engine, given_by: str) -> None:
    container = engine.create("box", {"HENGE_CONFIG": CONFIG} if given_by == "variable" else {})
    container.write("/etc/henge/secret", secrets.token_hex())
    output("henge", "tls", "init", "--dir", container.path("/etc/henge"), "db.example")
    # As from an outside CA, the certificate has only the advertised name, and here that name does not resolve.
    issue = """openssl req -new -key db.example.key -subj /CN=db -addext subjectAltName=DNS:db.example -CA ca.pem -CAkey ca.key \
        -addext basicConstraints=CA:FALSE -out db.example.pem"""
    output("sh", "-c", issue, cwd=container.path("/etc/henge"))
    files = {"tls_ca": "ca.pem", "tls_cert": "db.example.pem", "tls_key": "db.example.key", "secret_file": "secret"}
    paths = {option: f"/etc/henge/{file}" for option, file in files.items()}
    configure(container, dir="/data/peer", listen="0.0.0.0:7000", advertise="db.example:7001", log="text", **paths)
    arguments = [] if given_by == "variable" else documented("Containerfile", "--config").split()[-3:]
    container.start(arguments, init=["timeout", "--foreground", "600"] if "init" in given_by else [])
    assert " ready name=box address=db.example:7001 " in container.log()
    assert container.path("/data/peer/LOCK").exists()
    assert container.check_health() == 0
    container.write("/etc/henge/secret", secrets.token_hex())
    assert container.check_health() == 1


def test_the_health_check_asks_only_its_own_peer(engine: Engine) -> None:
    names, secret = ["one", "two", "three"], secrets.token_hex()
    for name in names:
        variables = {"HENGE_LISTEN": "0.0.0.0:7401", "HENGE_ADVERTISE": f"{name}:7401", "HENGE_SECRET_FILE": "/run/secrets/henge"}
        container = engine.create(name, variables, [name])
        container.write("/run/secrets/henge", secret)
        container.start()
    one, *others = engine.containers
    succeeded(one.execute("henge", "form", "--partitions", "8", *(f"{name}:7401" for name in names)))
    until("all links", lambda: one.has_links(3))
    for other in others:
        other.signal(signal.SIGSTOP)
    trace = engine.directory / "trace"
    succeeded(one.execute("strace", "-f", "-e", "trace=connect", "-o", str(trace), *one.health_check))
    assert trace.read_text().count("htons(7401)") == 1 and "127.0.0.1" in trace.read_text()
    assert others[0].check_health() == 1
