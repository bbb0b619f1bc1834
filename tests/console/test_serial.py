"""The view of serial keys."""

from http_peer import HttpPeer
from playwright.sync_api import Page, expect
from redis import Redis

MARKUP = "<img src=x onerror=alert(1)>"


def test_queues_are_ranked_and_keys_and_values_come_in_pages(page: Page, peer: HttpPeer, serial_port: int) -> None:
    redis = Redis("127.0.0.1", serial_port, db=4)
    redis.mset({f"cache/{number}": "x" for number in range(150)})
    redis.rpush("jobs", *(f"job-{number}" for number in range(250)))
    redis.zadd(MARKUP, {"a": 1, "b": 2})
    page.goto(f"{peer.url}/#serial/4")
    expect(page.locator("#serial-queues td")).to_have_text(["jobs", "list", "250", MARKUP, "zset", "2"])

    keys = page.locator("#serial-list a")
    expect(keys).to_have_count(100)
    page.get_by_role("button", name="More keys").click()
    expect(keys).to_have_count(152)

    page.locator("#serial-queues").get_by_role("link", name="jobs").click()
    for button, first in [("Next", 100), ("Previous", 0), ("Last", 150)]:
        page.get_by_role("button", name=button).click()
        expect(page.locator("#serial-entry tbody tr").first.get_by_role("cell")).to_have_text([str(first), f"job-{first}"])

    redis.delete("jobs")
    page.get_by_role("button", name="Reload").click()
    expect(page.locator("#serial-entry")).to_contain_text("This key does not exist")

    page.keyboard.press("/")
    page.keyboard.type("cache/14")
    expect(keys).to_have_count(11)


def test_serial_values_are_shown_as_text(page: Page, peer: HttpPeer, serial_port: int) -> None:
    redis = Redis("127.0.0.1", serial_port, db=5)
    redis.set(b"\xff&", MARKUP, ex=9000)
    redis.hset("hash", MARKUP, b"\xfe")
    redis.sadd("set", MARKUP)
    redis.zadd("zset", {MARKUP: 1.5})
    redis.xadd("stream", {"f": MARKUP}, "1-1")
    page.goto(f"{peer.url}/#serial/5")

    cells = {"hash": [MARKUP, r"\xfe"], "set": [MARKUP], "zset": ["1.5", MARKUP], "stream": ["1-1", f"f: {MARKUP}"]}
    for key, expected in cells.items():
        page.locator(f"#serial-list a[href$='/{key}']").click()
        expect(page.locator("#serial-entry td")).to_have_text(expected)

    page.get_by_role("link", name=r"\xff&").click()
    expect(page.locator("#serial-entry pre")).to_have_text(MARKUP)
    expect(page.locator("#serial-entry")).to_contain_text("expires in 2 h")
    assert page.locator("main img").count() == 0

    expect(page.locator("#serial-tab")).to_be_visible()
    page.set_viewport_size({"width": 360, "height": 700})
    assert page.evaluate("document.documentElement.scrollWidth") == 360


def test_a_peer_without_the_serial_port_says_so(page: Page, cluster: list[HttpPeer]) -> None:
    page.goto(f"{cluster[1].url}/#serial")
    expect(page.locator("#serial-status")).to_contain_text("--resp-serial")
