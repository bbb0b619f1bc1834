"""Fixtures: a browser whose pages must stay free of errors, and clusters."""

import re
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import peers
import pytest
from http_peer import TIMEOUT_SECONDS, HttpPeer, form
from playwright.sync_api import Page, expect, sync_playwright
from redis import Redis

ASSETS = Path(__file__).parents[2] / "src/gateway/http/console/assets"

peers.TIMEOUT_S = TIMEOUT_SECONDS


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--henge", type=Path, default="target/debug/henge", help="the program under test")
    parser.addoption("--first-port", type=int, default=17400, help="the first of 30 free ports")
    parser.addoption("--assets-from-disk", action="store_true", help="test edited assets without recompiling")


@pytest.fixture(scope="session")
def ports(pytestconfig: pytest.Config) -> Iterator[int]:
    first = pytestconfig.getoption("--first-port")
    return iter(range(first, first + 30))


@pytest.fixture(scope="session")
def start_peer(
    pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory, ports: Iterator[int]
) -> Iterator[Callable[..., HttpPeer]]:
    started: list[HttpPeer] = []

    def start(name: str, *options: str) -> HttpPeer:
        started.append(HttpPeer(pytestconfig.getoption("--henge"), tmp_path_factory.mktemp("peer") / name, ports, *options))
        return started[-1]

    yield start
    for peer in started:
        peer.kill()


@pytest.fixture(scope="session")
def token() -> str:
    return "correct-horse-battery"


@pytest.fixture(scope="session")
def resp_port(ports: Iterator[int]) -> int:
    return next(ports)


@pytest.fixture(scope="session")
def serial_port(ports: Iterator[int]) -> int:
    return next(ports)


@pytest.fixture(scope="session")
def cluster(
    start_peer: Callable[..., HttpPeer], tmp_path_factory: pytest.TempPathFactory, token: str, resp_port: int, serial_port: int
) -> list[HttpPeer]:
    """Three peers that stay up. The first takes Redis clients and finds most requests slow. The last requires the token."""
    token_file = tmp_path_factory.mktemp("token") / "token"
    token_file.touch(mode=0o600)
    token_file.write_text(token)
    redis_ports = ["--resp", f"127.0.0.1:{resp_port}", "--resp-serial", f"127.0.0.1:{serial_port}"]
    options = [[*redis_ports, "--slow-ms", "1"], [], ["--client-token-file", str(token_file), "--insecure"]]
    members = [start_peer(f"peer-{number}", *extra) for number, extra in enumerate(options, 1)]
    form(members)
    return members


@pytest.fixture
def peer(cluster: list[HttpPeer]) -> HttpPeer:
    return cluster[0]


@pytest.fixture
def redis(cluster: list[HttpPeer], resp_port: int) -> Redis:
    return Redis("127.0.0.1", resp_port)


@pytest.fixture(scope="session")
def faults() -> list[str]:
    """Script errors, violations of the content security policy, and requests to other hosts."""
    return []


@pytest.fixture(scope="session")
def tab(faults: list[str]) -> Iterator[Page]:
    """All tests share one tab, since opening one costs more than most tests."""
    expect.set_options(timeout=TIMEOUT_SECONDS * 1000)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=["--disable-gpu", "--disable-quic"])
        tab = browser.new_page(reduced_motion="reduce")
        tab.set_default_timeout(TIMEOUT_SECONDS * 1000)
        tab.on("pageerror", lambda error: faults.append(str(error)))
        tab.on("console", lambda line: line.type == "error" and "Failed to load" not in line.text and faults.append(line.text))
        tab.on("request", lambda request: "http://127.0.0.1:" not in request.url and faults.append(request.url))
        yield tab


@pytest.fixture
def page(tab: Page, faults: list[str], pytestconfig: pytest.Config) -> Iterator[Page]:
    """A blank page. Any fault fails the test."""
    faults.clear()
    tab.set_viewport_size({"width": 1280, "height": 800})
    if pytestconfig.getoption("--assets-from-disk"):
        tab.route("**/console/*", lambda route: route.fulfill(path=ASSETS / route.request.url.rsplit("/", 1)[1]))
        # The peer's response has the content security policy.
        tab.route(re.compile(r":\d+/(\?.*)?$"), lambda route: route.fulfill(response=route.fetch(), path=ASSETS / "index.html"))
    yield tab
    tab.unroute_all(behavior="ignoreErrors")
    tab.evaluate("() => { localStorage.clear(); sessionStorage.clear(); }")
    tab.goto("about:blank")
    assert not faults
