"""The cluster view."""

import re
import signal
from collections.abc import Callable

from http_peer import HttpPeer, form
from peers import wait_until
from playwright.sync_api import Locator, Page, expect
from redis import Redis


def row(page: Page, name: str) -> Locator:
    return page.get_by_role("row").filter(has=page.get_by_role("button", name=name, exact=True))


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

    fourth.kill()
    expect(verdict).to_contain_text(re.compile("Degraded1 peer down.*peer-4 is down.*Next: restart it"))
    expect(zones).to_contain_text('with 1 peer down, the cluster does not survive the loss of "<i>a" or "<i>c"')
    expect(zones).to_contain_text(re.compile(r"majority lost in \d+ of 32 partitions"))
    assert first.henge("status").startswith("Health: DEGRADED (1 peer down")
    expect(ring.locator(".peer.bad")).to_contain_text("peer-4 (down)")
    expect(ring.locator(".tracks .down")).to_have_count(1)
    second.put_all(*({"key": f"key-{number}", "text": "x"} for number in range(100)))

    # The hints stay in the zone of peer-4, so the second peer has to ask for them.
    page.goto(second.url)

    def shows_all_hints() -> bool:
        held = [sum(debt["hints"] for debt in peer.get("/status").json()["debts"]) for peer in peers if peer is not fourth]
        return sum(held) > held[1] and ring.locator(".badge").all_text_contents() == [f"{sum(held)} hints"]

    wait_until("the badge to count all hints", shows_all_hints)
    assert ring.locator(".flow.warn").count() > 0
    hinted = next(key for key in map("key-{}".format, range(100)) if '"owed_to":["peer-4"]' in first.get(f"/why/{key}").text)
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
    assert ring.locator(".marks path").count() > 0 and ring.locator(".flow.move").count() > 0
    fourth.process.send_signal(signal.SIGCONT)
    expect(events).to_contain_text(re.compile("The ring change ended.*partitions moved.*peer-5 left"))
    expect(page.locator("#change")).to_be_hidden()
    expect(ring.locator(".peer")).to_have_count(4)

    first.kill()
    expect(verdict).to_contain_text("This peer is not responding")
    for peer in peers:
        peer.kill()


def test_charts_follow_the_load(page: Page, cluster: list[HttpPeer]) -> None:
    page.goto(cluster[0].url)
    reads, writes, _ = (page.get_by_label("Throughput").locator("dd").nth(index) for index in range(3))

    def shows_load() -> bool:
        cluster[0].get("/kv/load")
        cluster[1].put("/kv/load", "1")
        return all(figure.inner_text() not in ["0", "–"] for figure in [reads, writes])

    wait_until("the chart to show the load", shows_load)
    expect(page.get_by_label("Latency")).to_contain_text(re.compile(r"at peer-1 only.*median[\d.]+ m?s"))
    for chart in ["Memory", "Disk"]:
        expect(page.get_by_label(chart).locator("dd").first).to_have_text(re.compile(r"[1-9][\d.]* [KMG]iB"))
        expect(page.get_by_label(chart).locator(".line").first).to_have_attribute("d", re.compile("L"))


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
    for key in ["Tab", "Tab", "Tab", "Enter"]:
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
    page.goto(peer.url)
    expect(page.locator("#serial tr > *")).to_have_text(["3", "2", re.compile("B$"), "0", "0"])
    expect(page.locator("#serial-summary")).to_contain_text("of 256 MiB at peer-1")
