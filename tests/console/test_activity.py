"""The activity view."""

import re
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from threading import Event

from http_peer import HttpPeer
from peers import wait_until
from playwright.sync_api import Page, expect
from redis import Redis

MARKUP = "<img src=x onerror=alert(1)>"


@contextmanager
def repeating(step: Callable[[], None]) -> Iterator[None]:
    """Keeps up a load, since the view forgets requests after five seconds."""
    done = Event()

    def repeat() -> None:
        while not done.is_set():
            step()

    with ThreadPoolExecutor() as pool:
        running = pool.submit(repeat)
        try:
            yield
        finally:
            done.set()
        running.result()


def test_the_busiest_and_largest_keys_are_found(page: Page, peer: HttpPeer, resp_port: int, serial_port: int) -> None:
    numbered = Redis("127.0.0.1", resp_port, db=5)
    serial = Redis("127.0.0.1", serial_port, db=3)
    numbered.set(MARKUP, "small")
    peer.put("/kv/heavy", b"x" * 900_000, "text/plain")
    page.goto(f"{peer.url}/#activity")
    keys = page.locator("#busiest-keys th")

    def load() -> None:
        for _ in range(10):
            numbered.get(MARKUP)
        numbered.get("k" * 300)
        serial.get("queue")
        peer.get("/kv/heavy")

    with repeating(load):
        expect(keys.first).to_have_text(f"{MARKUP}database 5")
        assert page.locator("main img").count() == 0
        expect(page.locator("#busiest-clients th")).to_have_text(["127.0.0.1"])
        expect(page.locator("#busiest-tokens")).to_contain_text("(no token)")
        expect(keys.filter(has_text="queueserial database 3").get_by_role("link")).to_have_attribute("href", "#serial/3/queue")
        # The key view could not open a name that has been cut.
        expect(keys.filter(has_text="kkk…")).to_have_count(1)
        expect(keys.filter(has_text="kkk…").get_by_role("link")).to_have_count(0)

        page.get_by_role("button", name="By bytes").click()
        expect(keys.first).to_have_text("heavy")
        page.get_by_role("button", name="By requests").click()
        keys.get_by_role("link", name=MARKUP).click()
    expect(page.locator("#entry .value")).to_have_text("small")
    expect(page.get_by_label("Redis database")).to_have_value("Database 5")

    page.go_back()
    expect(page.locator("#largest-keys tr").filter(has_text="heavy")).to_contain_text(re.compile(r"8\d\d[\d.]* KiB"))
    page.set_viewport_size({"width": 360, "height": 740})
    assert page.evaluate("document.documentElement.scrollWidth") == 360


def test_slow_requests_are_listed(page: Page, peer: HttpPeer, serial_port: int) -> None:
    page.goto(f"{peer.url}/#activity")
    expect(page.get_by_role("heading", name="Slow requests")).to_be_visible()
    Redis("127.0.0.1", serial_port, db=3).eval("for i = 1, 1e6 do end", 1, MARKUP)
    cells = page.locator("#slow-requests tr").filter(has_text="eval").get_by_role("cell")
    time, took, client = map(re.compile, [r"\d\d:\d\d:\d\d", r"[\d.]+ m?s", r"127\.0\.0\.1:\d+"])
    key = f"{MARKUP}serial database 3"
    expect(cells).to_have_text([time, took, "eval", key, client, "(no token)", "peer-1", re.compile("resp")])
    assert page.locator("main img").count() == 0


def test_only_the_visible_view_keeps_the_peers_sampling(page: Page, peer: HttpPeer) -> None:
    page.goto(f"{peer.url}/#activity")
    expect(page.locator("#activity-summary")).to_contain_text(re.compile("Sampling has just begun|Estimated from samples"))
    page.get_by_role("link", name="Cluster").click()
    expect(page.locator("#cluster")).to_be_visible()
    page.evaluate("performance.clearResourceTimings()")

    def requests(path: str) -> int:
        return page.evaluate("url => performance.getEntriesByName(url).length", peer.url + path)

    wait_until("two more surveys", lambda: requests("/overview") >= 2)
    assert requests("/activity") == 0


def test_another_token_is_offered_to_those_who_are_not_admins(page: Page, cluster: list[HttpPeer], token: str) -> None:
    admin = cluster[0].henge("token", "create", "operator", "--rights", "admin").strip()
    headers = {"Authorization": f"Bearer {admin}"}
    wait_until("the token to reach the peer", lambda: cluster[2].request("GET", "/status", headers=headers).ok)
    page.goto(f"{cluster[2].url}/#activity")
    expect(page.get_by_role("dialog")).to_contain_text("requires a token")
    page.keyboard.type(f"{token}\n")
    expect(page.locator("#activity")).to_contain_text("This view needs an admin token")
    expect(page.locator("#served-by")).to_contain_text("peer-3")

    page.get_by_role("button", name="Enter another token").click()
    page.keyboard.type(f"{admin}\n")
    expect(page.get_by_role("heading", name="Busiest keys")).to_be_visible()
