"""The cluster view."""

import re
import signal
from collections.abc import Callable
from typing import Any
from uuid import uuid4

from http_peer import HttpPeer, form
from peers import wait_until
from playwright.sync_api import Locator, Page, expect
from redis import Redis

# Positions among the cells of a peer's row.
P99 = 6
LOG_SYNC = 7


def row(page: Page, name: str) -> Locator:
    return page.get_by_role("row").filter(has=page.get_by_role("button", name=name, exact=True))


def expect_peers_without_scrolling(page: Page, count: int) -> None:
    expect(page.locator("#peers tbody tr")).to_have_count(count)
    # The last height is what a browser's own bars leave of 768 pixels.
    for width, height in [(1366, 768), (1366, 614), (1280, 800)]:
        page.set_viewport_size({"width": width, "height": height})
        page.evaluate("scrollTo(0, 0)")
        expect(page.locator("#peers")).to_be_in_viewport(ratio=0.999)


def figure(page: Page, chart: str, label: str) -> Locator:
    return page.get_by_label(chart).locator("dl div").filter(has_text=label).locator("dd")


def test_an_outage_hints_and_a_ring_change_are_visible(page: Page, start_peer: Callable[..., HttpPeer]) -> None:
    peers = [start_peer(f"peer-{number}", "--zone", f"<i>{'abc'[number % 3]}") for number in range(1, 6)]
    first, second, _, fourth, fifth = peers
    verdict, events, ring = page.locator("#verdict"), page.locator("#events"), page.locator("#ring")
    page.goto(first.url)
    expect(verdict).to_contain_text("not in a cluster yet")
    form(peers)
    expect(verdict).to_contain_text("Healthy5 peers up")
    expect(ring.locator(".zones text")).to_have_text(["<i>a", "<i>b", "<i>c"])
    expect(ring).to_contain_text("32 partitions × 3 replicas")
    zones = page.locator("#zones-card")
    expect(zones).to_contain_text("the cluster survives the loss of any one zone")
    expect(zones.locator("tbody tr").first).to_have_text(re.compile(r'^"<i>a"1 of 1<?\d+ ms to "<i>[bc]", .*yes$'))
    expect_peers_without_scrolling(page, 5)

    fourth.kill()
    expect(verdict).to_contain_text(re.compile("Degraded1 peer down.*peer-4 is down.*Next: restart it"))
    expect(zones).to_contain_text('with 1 peer down, the cluster does not survive the loss of "<i>a" or "<i>c"')
    expect(zones).to_contain_text(re.compile(r"majority lost in \d+ of 32 partitions"))
    assert first.henge("status").startswith("Health: DEGRADED (1 peer down")
    expect(ring.locator(".peer.bad")).to_contain_text("peer-4 (down)")
    expect(ring.locator(".tracks .down")).to_have_count(1)
    expect_peers_without_scrolling(page, 5)
    expect(page.get_by_label("Latency").locator("small")).to_have_text("4 peers")
    page.get_by_role("link", name="Activity").click()
    expect(page.locator("#activity-missing li")).to_have_text([re.compile("The clients of peer-4 are missing")])
    expect(page.locator("#busiest-peers th")).to_have_count(4)
    second.put_all(*({"key": f"key-{number}", "text": "x"} for number in range(100)))

    # The hints stay in the zone of peer-4, so the second peer has to ask for them.
    page.goto(second.url)

    def shows_all_hints() -> bool:
        held = [sum(backlog["hints"] for backlog in peer.get("/status").json()["hints"]) for peer in peers if peer is not fourth]
        return sum(held) > held[1] and ring.locator(".badge").all_text_contents() == [f"{sum(held)} hints"]

    wait_until("the badge to count all hints", shows_all_hints)
    assert ring.locator(".flow.warn").count() > 0
    hinted = next(key for key in map("key-{}".format, range(100)) if '"hint_targets":["peer-4"]' in first.get(f"/why/{key}").text)
    page.goto(f"{first.url}/#keys/{hinted}")
    expect(page.locator("#replicas")).to_contain_text(re.compile("peer-4ownerno reply.*fallback for peer-4hint"))
    page.get_by_role("link", name="Cluster").click()
    expect(ring.locator(".badge")).to_have_count(1)
    fourth.start(fourth.program)
    expect(events).to_contain_text("No hints remain for peer-4")
    expect(ring.locator(".badge, .flow, .down")).to_have_count(0)

    # A hung member neither stalls the survey nor lets a change finish.
    fifth.kill()
    expect(row(page, "peer-5")).to_contain_text("down")
    fourth.process.send_signal(signal.SIGSTOP)
    expect(page.locator("#findings")).to_contain_text(re.compile("peer-4 is down: (no response|handshake timed out)"))
    expect(verdict).to_contain_text("2 peers down")
    first.henge("cluster", "remove", "peer-5", "--yes", "--accept-loss")
    expect(page.locator("#change")).to_contain_text(re.compile(r"[1-9]\d* partitions moving.*peer-5 being removed"))
    expect(row(page, "peer-5")).to_contain_text(re.compile(r"removing.*\d+ → 0"))
    expect_peers_without_scrolling(page, 5)
    assert ring.locator(".marks path").count() > 0 and ring.locator(".flow.move").count() > 0
    fourth.process.send_signal(signal.SIGCONT)
    expect(events).to_contain_text(re.compile("The ring change ended.*partitions moved.*peer-5 left"))
    expect(page.locator("#change")).to_be_hidden()
    expect(ring.locator(".peer")).to_have_count(4)

    first.kill()
    expect(verdict).to_contain_text("This peer is not responding")
    for peer in peers:
        peer.kill()


def test_charts_follow_the_load(page: Page, cluster: list[HttpPeer], redis: Redis) -> None:
    page.goto(cluster[1].url)
    expect_peers_without_scrolling(page, 3)
    rates = [figure(page, "Throughput", label) for label in ["reads", "writes", "conditional"]]

    # None of this passes through the peer that serves the page.
    def shows_load() -> bool:
        cluster[0].get("/kv/load")
        cluster[0].put("/kv/load", "1")
        redis.set(f"load:{uuid4()}", 1, nx=True, ex=10)
        return all(rate.inner_text() not in ["0", "–"] for rate in rates)

    wait_until("the chart to show the load", shows_load)
    expect(page.get_by_label("Latency")).to_contain_text(re.compile(r"3 peers.*median[\d.]+ m?s"))
    for column in [P99, LOG_SYNC]:
        expect(row(page, "peer-1").get_by_role("cell").nth(column)).to_have_text(re.compile(r"[\d.]+ m?s"))
    for chart in ["Memory", "Disk"]:
        expect(page.get_by_label(chart).locator("dd").first).to_have_text(re.compile(r"[1-9][\d.]* [KMG]iB"))
        expect(page.get_by_label(chart).locator(".line").first).to_have_attribute("d", re.compile("L"))


def test_latency_survives_restarts_and_a_slow_disk_stands_out(page: Page, peer: HttpPeer) -> None:
    overview = peer.get("/overview").json()
    overview["latency"] = [[0.001, 0], [0.1, 0], [None, 0]]
    template = overview["peers"][0]["status"]

    def status(second: int, fast: int, slow: int, sync_seconds: float = 0.001, start: int = 1) -> dict[str, Any]:
        counters = {"latency": [fast, slow, 0], "syncs": second, "sync_seconds": second * sync_seconds}
        return {**template, **counters, "start": start, "uptime_ms": second * 1000, "transactions": 7 * second}

    def expect_after(statuses: list[dict[str, Any] | None], scope: str, p99: str) -> None:
        overview["time_ms"] += 1000
        for member, new in zip(overview["peers"], statuses, strict=True):
            member["status"] = new
        expect(page.get_by_label("Latency").locator("small")).to_have_text(scope)
        expect(figure(page, "Latency", "99th")).to_have_text(p99)

    page.route("**/overview", lambda route: route.fulfill(json=overview))
    for member in overview["peers"]:
        member["status"] = None
    page.goto(peer.url)
    expect_after([status(1, 0, 0), status(1, 0, 9000, 0.04), None], "2 peers", "–")

    # What the third peer did before it appeared does not count.
    expect_after([status(2, 100, 0), status(2, 0, 9100, 0.04), status(2, 5000, 0)], "3 peers", "98 ms")
    expect(figure(page, "Throughput", "conditional")).to_have_text("14")
    expect(row(page, "peer-1").get_by_role("cell").nth(P99)).to_have_text("0.99 ms")
    expect(page.locator("#peers .pill.warn")).to_have_text(["40 ms"])

    # The second and the third restart.
    expect_after([status(3, 200, 0), status(1, 0, 5, start=2), status(1, 0, 0, start=2)], "3 peers", "0.99 ms")
    expect_after([status(4, 300, 0), status(2, 0, 105, start=2), status(2, 0, 0, start=2)], "3 peers", "96 ms")
    expect(page.locator("#peers .pill.warn")).to_have_count(0)


def test_viewers_share_a_survey(cluster: list[HttpPeer]) -> None:
    def metric(pattern: str) -> int:
        return sum(map(int, re.findall(rf"^henge_{pattern} (\d+)$", cluster[1].get("/metrics").text, re.MULTILINE)))

    status_requests = r'requests_total\{kind="other",door="native".*'
    cluster[0].get("/overview")
    before = metric(status_requests)
    assert before > 0
    times = sorted({cluster[0].get("/overview").json()["time_ms"] for _ in range(50)})
    assert len(times) <= 2 + (times[-1] - times[0]) / 900
    assert metric(status_requests) - before <= len(times) + 1


def test_the_ring_and_the_theme_work_by_keyboard(page: Page, peer: HttpPeer) -> None:
    page.emulate_media(color_scheme="dark")
    page.goto(peer.url)
    caption, body = page.locator("#ring figcaption"), page.locator("body")
    expect(caption).to_contain_text("32 partitions")
    dark = body.evaluate("body => getComputedStyle(body).backgroundColor")
    for key in ["Tab", "Tab", "Tab", "Tab", "Tab", "Enter"]:
        page.keyboard.press(key)
    expect(body).not_to_have_css("background-color", dark)
    page.get_by_role("img", name="The ring").focus()
    for key in ["ArrowRight", "ArrowLeft"]:
        page.keyboard.press(key)
    expect(caption).to_have_text(f"Partition 31: {', '.join(peer.get('/ring').json()['owners'][31])}")
    button = page.get_by_role("button", name="peer-2")
    button.press("Enter")
    expect(caption).to_contain_text("peer-2 (up) in zone default owns 32 partitions")
    expect(page.locator("#zones-card")).to_be_hidden()
    with page.expect_response("**/overview"):
        pass
    expect(button).to_be_focused()
    page.reload()
    expect(page.locator("html")).to_have_attribute("data-theme", "light")


def test_fifty_peers_do_not_overlap_and_fit_a_phone(page: Page, peer: HttpPeer) -> None:
    overview = peer.get("/overview").json()
    overview["peers"] = [
        {**overview["peers"][0], "name": f"storage-{number + 1}", "member": str(number), "zone": f"zone-{number % 5}"}
        for number in range(50)
    ]
    overview["owners"] = [[(7 * partition + rank) % 50 for rank in range(3)] for partition in range(4096)]
    page.route("**/overview", lambda route: route.fulfill(json=overview))
    page.goto(peer.url)
    labels = page.locator("#ring .peer .tag")
    expect(labels).to_have_text([str(number + 1) for number in range(50)])
    boxes = labels.evaluate_all("labels => labels.map(label => label.getBoundingClientRect().toJSON())")
    for index, a in enumerate(boxes):
        assert a["height"] > 9
        assert all(
            a["right"] <= b["left"] or b["right"] <= a["left"] or a["bottom"] <= b["top"] or b["bottom"] <= a["top"]
            for b in boxes[:index]
        )
    page.set_viewport_size({"width": 360, "height": 740})
    assert page.evaluate("document.documentElement.scrollWidth") == 360


def test_serial_databases_in_use_are_listed(page: Page, peer: HttpPeer, serial_port: int) -> None:
    Redis("127.0.0.1", serial_port, db=3).mset({"a": "1", "b": "2"})
    page.goto(f"{peer.url}/#keys")
    page.get_by_role("link", name="serial databases").click()
    expect(page.locator("#serial-list .data")).to_have_text(["a", "b"])
    page.get_by_role("link", name="Cluster").click()
    expect(page.get_by_text("Each behaves as one Redis server")).to_be_visible()
    expect(page.locator("#serial-databases tr > *")).to_have_text(["3", "2", re.compile("B$"), "0", "0"])
    # An empty peer with 1 GiB has a limit of about 614 MiB. The keys of other tests lower it a little.
    expect(page.locator("#serial-summary")).to_contain_text(re.compile(r"of 6[0-2]\d(\.\d)? MiB at peer-1"))
