"""Queries by field in the key browser."""

import re
from typing import Any

from http_peer import HttpPeer
from playwright.sync_api import Page, Route, expect
from test_keys import click, sign_in

LISTINGS = re.compile(r"/keys\?(?!.*count)")
COUNTS = re.compile(r"/keys\?.*count")


def open_form(page: Page, peer: HttpPeer, prefix: str) -> None:
    page.goto(f"{peer.url}/#keys")
    page.get_by_text("Filter, order and count").click()
    page.get_by_label("Key prefix").fill(prefix)


def search(page: Page, conditions: str) -> None:
    page.get_by_label("Conditions").fill(conditions)
    page.keyboard.press("Control+Enter")


def test_every_operator_filters_and_a_useless_condition_is_explained(page: Page, peer: HttpPeer) -> None:
    documents = [{"n": 0, "tags": ["a/b&c+"]}, {"n": 1, "tags": []}, {"n": 2}]
    peer.put_all(*({"key": f"where/{document['n']}", "json": document} for document in documents))
    open_form(page, peer, "where/")
    # The slash is also a shortcut.
    page.get_by_label("Conditions").press_sequentially('tags has "a/b&c+"')
    click(page, "Search")
    expect(page.locator("#key-list a")).to_have_text(["where/0"])

    comparisons = {"n = 1": "1", "n != 1": "02", "n < 1": "0", "n <= 1": "01", "n > 1": "2", "n >= 1": "12"}
    words = {"n in [0, 2]": "02", "tags exists": "01", "tags missing": "2", "tags exists\n\nn > 0\n": "1"}
    for conditions, numbers in (comparisons | words).items():
        search(page, conditions)
        expect(page.locator("#key-list a")).to_have_text([f"where/{number}" for number in numbers])

    search(page, 'n = "1"')
    expect(page.locator("#key-note")).to_contain_text("has a string at n, but some have a number")
    search(page, "n > 0\n\nn = <img src=x>")
    expect(page.locator("#key-status")).to_contain_text("n = <img src=x> Failed: condition 2 is invalid: at character 5")
    expect(page.get_by_label("Conditions")).to_have_attribute("aria-invalid", "true")
    expect(page.locator("#key-note")).to_be_hidden()

    page.get_by_label("Key prefix").fill("where")
    expect(page.locator("#key-status")).to_have_text("Press Enter to search this prefix.")
    click(page, "Clear")
    expect(page.locator("#key-status")).to_have_text("3 keys")


def test_an_order_is_paged_reversed_and_counted(page: Page, peer: HttpPeer) -> None:
    keys = [f"rank/{number * 7 % 110:03}" for number in range(110)]
    peer.put_all(*({"key": key, "json": {"n": number}} for number, key in enumerate(keys)))
    open_form(page, peer, "rank/")
    page.get_by_label("Order by").fill("n")
    search(page, "n >= 5")
    expect(page.locator("#key-list a")).to_have_text(keys[5:105])

    page.get_by_label("Reverse").check()
    expect(page.locator("#key-list a")).to_have_text(keys[:9:-1])
    click(page, "Load more")
    expect(page.locator("#key-list a")).to_have_text(keys[:4:-1])
    click(page, "Count")
    expect(page.locator("#key-count")).to_have_text("105 keys in all")


def test_fields_are_shown_as_exact_text(page: Page, peer: HttpPeer) -> None:
    peer.put("/doc/shown:a", '{"<b>": "<img src=x>\u202e", "id": 9007199254740993, "other": 1}')
    peer.put("/kv/shown:b", "bytes", "text/plain")
    peer.put("/doc/shown:c", '{"id": 0}')
    context = peer.context("/doc/shown:c")
    for number in "12":
        peer.put("/doc/shown:c/id", number, context=context)

    page.set_viewport_size({"width": 360, "height": 740})
    open_form(page, peer, "shown:")
    page.get_by_label("Fields to show").fill("<b>, id")
    page.keyboard.press("Enter")
    exact = r'{"<b>":"<img src=x>\xe2\x80\xae","id":9007199254740993}'
    expect(page.locator("#key-list .fields")).to_have_text([exact, "text/plain, 5 B", re.compile(r"siblings at id: [12] \| [12]")])
    assert page.evaluate("document.documentElement.scrollWidth") == 360


def test_a_slow_query_goes_on_until_it_is_stopped(page: Page, peer: HttpPeer) -> None:
    """These responses are scripted, since a real peer gives them only for very many keys."""
    open_form(page, peer, "slow/")
    expect(page.locator("#key-status")).to_have_text("0 keys")
    held: dict[str, Route] = {}
    first_page = {"keys": [], "next": "/keys?after=a", "index": "building"}
    first_count = {"at_least": 1200, "next": "/keys?counted=1200"}
    page.route(LISTINGS, lambda route: held.update(list=route) if "after" in route.request.url else route.fulfill(json=first_page))
    page.route(COUNTS, lambda route: held.update(count=route) if "counted" in route.request.url else route.fulfill(json=first_count))

    page.get_by_label("Conditions").fill("n = 1")
    click(page, "Count")
    expect(page.locator("#key-index")).to_contain_text("still being built")
    expect(page.locator("#key-count")).to_have_text("At least 1,200 keys…")
    click(page, "Stop")
    expect(page.locator("#key-count")).to_have_text("At least 1,200 keys… stopped")
    expect(page.locator("#key-status")).to_have_text("0 keys so far")

    def answer(url: str, body: dict[str, Any], status: int = 200) -> None:
        page.route(re.compile(re.escape(url)), lambda route: route.fulfill(json=body, status=status))

    answer("/keys?after=a", {"keys": ["slow/b"], "next": None, "index": "refused"})
    click(page, "Load more")
    expect(page.locator("#key-list a")).to_have_text(["slow/b"])
    expect(page.locator("#key-index")).to_contain_text("refused")
    answer("/keys?counted=1200", {"count": 1234})
    click(page, "Count")
    expect(page.locator("#key-count")).to_have_text("1,234 keys in all")

    answer("&order=n", {"detail": "the index is 40% built", "next": "try again"}, 503)
    page.get_by_label("Order by").fill("n")
    click(page, "Search")
    expect(page.locator("#key-status")).to_contain_text("the index is 40% built")
    expect(page.locator("#key-count")).to_be_hidden()


def test_a_query_covers_all_prefixes_of_a_token(page: Page, cluster: list[HttpPeer], peer: HttpPeer) -> None:
    peer.put_all(*({"key": key, "json": {"n": 1}} for key in ["east/1", "east/2", "north/1", "west/1"]))
    prefixes = ["--prefix", "east/", "--prefix", "west/"]
    sign_in(page, cluster[2], peer.henge("token", "create", "regions", "--rights", "read", *prefixes).strip())
    page.get_by_text("Filter, order and count").click()
    page.get_by_label("Conditions").fill("n = 1")
    page.get_by_label("Reverse").check()
    click(page, "Count")
    expect(page.locator("#key-list a")).to_have_text(["west/1", "east/2", "east/1"])
    expect(page.locator("#key-count")).to_have_text("3 keys in all")

    page.get_by_label("Order by").fill("n")
    click(page, "Search")
    expect(page.locator("#key-status")).to_contain_text("Enter “east/” or “west/” as the prefix")
