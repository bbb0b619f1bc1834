"""The key browser."""

import base64
import random
import re
from pathlib import Path
from urllib.parse import quote

from http_peer import HttpPeer
from peers import wait_until
from playwright.sync_api import Page, expect
from redis import Redis

LARGE = random.Random(1).randbytes(1_200_000)


def open_key(page: Page, peer: HttpPeer, key: str) -> None:
    page.goto(f"{peer.url}/#keys/{quote(key, safe='')}")
    expect(page.locator("#entry h2")).to_have_text(key)


def click(page: Page, name: str) -> None:
    """Clicks a button in the topmost dialog, or else on the page."""
    page.get_by_role("button", name=name, exact=True).last.click()


def submit(page: Page, name: str) -> None:
    page.get_by_role("dialog").get_by_role("button", name=name, exact=True).click()
    expect(page.locator("dialog")).to_have_count(0)


def edit(page: Page, old: str, new: str) -> None:
    click(page, "Edit")
    text = page.locator("dialog textarea")
    assert old in text.input_value()
    text.fill(text.input_value().replace(old, new))


def agree(page: Page, question: str, answer: str = "Save anyway") -> None:
    expect(page.get_by_role("dialog").last).to_contain_text(question)
    submit(page, answer)


def set_ttl(page: Page, text: str) -> None:
    page.get_by_label("Expires in seconds").fill(text)


def ttl(peer: HttpPeer, path: str) -> int | None:
    response = peer.get(path)
    response.raise_for_status()
    seconds = response.headers.get("Henge-TTL")
    return seconds and int(seconds)


def downloaded(page: Page) -> bytes:
    with page.expect_download() as download:
        click(page, "Download")
    return Path(download.value.path()).read_bytes()


def upload(page: Page, name: str, content_type: str, data: bytes) -> None:
    click(page, "Upload")
    page.get_by_label("File", exact=True).set_input_files({"name": name, "mimeType": content_type, "buffer": data})
    submit(page, "Upload")
    expect(page.locator("#entry h2")).to_have_text(name)


def test_search_create_and_delete_by_keyboard_on_a_phone(page: Page, peer: HttpPeer) -> None:
    peer.put_all(*({"key": f"page/{number:03}", "json": {"n": {"deep": [number]}}} for number in range(130)))
    page.set_viewport_size({"width": 360, "height": 740})
    page.goto(peer.url)
    page.keyboard.press("/")
    expect(page.get_by_label("Key prefix")).to_be_focused()
    page.keyboard.type("page/")
    expect(page.locator("#key-list a")).to_have_text([f"page/{number:03}" for number in range(100)])
    page.keyboard.type("12")
    expect(page.locator("#key-status")).to_have_text("10 keys")
    for key in ["ArrowDown", "ArrowDown", "Enter"]:
        page.keyboard.press(key)
    expect(page.locator("#entry details details details .number")).to_have_text("121")
    expect(page.locator("#key-ring .badge")).to_have_count(3)
    expect(page.locator("#key-ring .figure")).to_have_text(str(peer.get("/why/page/121").json()["partition"]))
    assert page.evaluate("document.documentElement.scrollWidth") == 360

    for key in ["Tab", "Tab", "Tab", "Tab", "Enter"]:
        page.keyboard.press(key)
    submit(page, "Delete")
    expect(page.locator("#entry")).to_contain_text("This key does not exist")
    assert peer.get("/kv/page/121").status_code == 404
    page.get_by_role("link", name="All keys").click()
    page.get_by_label("Key prefix").fill("page/")
    click(page, "Load more")
    expect(page.locator("#key-status")).to_have_text("129 keys")

    click(page, "New key")
    for key, text, error in [("page/000", "1", "already exists"), ("page/new", "{", "not valid JSON")]:
        page.get_by_label("Key", exact=True).fill(key)
        page.locator("dialog textarea").fill(text)
        page.keyboard.press("Control+Enter")
        expect(page.get_by_role("alert")).to_contain_text(error)
    page.locator("dialog textarea").fill('{"a": 1.50}')
    submit(page, "Create")
    assert peer.get("/kv/page/new").text == '{"a":1.50}'


def test_an_edit_changes_only_what_was_edited(page: Page, peer: HttpPeer) -> None:
    numbers = '"list":[9007199254740993,1.0,1e400,-0]'
    peer.put("/doc/ada", f'{{"__proto__":{{"x":1}},"city":"London","gone":1,{numbers},"name":"Ada","spouse":"William"}}')
    peer.put("/doc/ada/session?ttl=5000", '"s"')
    peer.henge("incr", "ada.visits")
    open_key(page, peer, "ada")
    expect(page.locator("#entry .value")).to_contain_text(re.compile("9007199254740993.*1.0.*1e400.*-0"))
    click(page, "Edit")
    expect(page.get_by_role("dialog")).to_contain_text("expire at different times")
    peer.put("/doc/ada/name", '"Augusta"')
    text = page.locator("dialog textarea").input_value()
    for old, new in [("London", "Paris"), ('"gone": 1,', ""), ('"William"', "null"), ("-0\n", "-0, 2.50"), ('"x": 1', '"x": 2')]:
        text = text.replace(old, new)
    page.locator("dialog textarea").fill(text)
    submit(page, "Save")
    assert peer.get("/doc/ada").text == (
        f'{{"__proto__":{{"x":2}},"city":"Paris",{numbers[:-1]},2.50],"name":"Augusta","session":"s","spouse":null,"visits":1}}'
    )
    live = [version for version in peer.get("/why/ada").json()["versions"] if version["status"] == "shown"]
    assert [version["path"] for version in live if version["expiry_ms"]] == ["session"]
    assert [version["path"] for version in live if version["kind"] == "an amount"] == ["visits"]

    expect(page.locator("#entry")).to_contain_text("Paris")
    edit(page, '"visits": 1', '"visits": 7')
    click(page, "Save")
    expect(page.get_by_role("dialog").last).to_contain_text("The counter at visits becomes a plain value")
    click(page, "Cancel")
    assert peer.get("/doc/ada/visits").text == "1"


def test_a_new_ttl_writes_no_value(page: Page, peer: HttpPeer, redis: Redis) -> None:
    redis.hset("renewed", mapping={"gone": "1", "name": "Ada"})
    for path, change in [("visits", {"increment": 1}), ("tags", {"add": ["a"]})]:
        peer.request("POST", f"/doc/renewed/{path}", json=change).raise_for_status()
    open_key(page, peer, "renewed")
    click(page, "Edit")
    peer.request("PATCH", "/doc/renewed", json={"gone": None, "name": "Augusta"}).raise_for_status()
    set_ttl(page, "5000")
    submit(page, "Save")

    assert peer.get("/doc/renewed").json() == {"name": "Augusta", "tags": ["a"], "visits": 1}
    assert 4900 < ttl(peer, "/doc/renewed") <= 5000
    kinds = {version["kind"] for version in peer.get("/why/renewed").json()["versions"] if version["status"] == "shown"}
    assert {"an amount", "an element"} <= kinds


def test_a_new_ttl_reaches_every_field(page: Page, peer: HttpPeer, redis: Redis) -> None:
    redis.hset("wide", mapping={f"field-{number}": "old" if number < 5 else "" for number in range(1200)})
    redis.expire("wide", 1000)
    peer.put("/doc/mixed", '{"a": 1}')
    peer.put("/doc/mixed/b?ttl=1000", "2")

    for key in ["mixed", "wide"]:
        open_key(page, peer, key)
        click(page, "Edit")
        set_ttl(page, "5000")
        submit(page, "Save")
        assert 4900 < ttl(peer, f"/doc/{key}") <= 5000 and 4900 < redis.ttl(key) <= 5000

    # More fields change than can have a condition each.
    edit(page, "old", "new")
    redis.hset("wide", "added", "meanwhile")
    set_ttl(page, "never")
    submit(page, "Save")
    assert redis.hmget("wide", "field-0", "field-4", "added") == [b"new", b"new", b"meanwhile"]
    assert ttl(peer, "/doc/wide") is None


def test_a_field_keeps_its_own_ttl(page: Page, peer: HttpPeer) -> None:
    peer.put("/doc/visit?ttl=36900", '{"user": "ada"}')
    peer.put("/doc/visit/code?ttl=650", '"1234"')
    open_key(page, peer, "visit")
    expect(page.locator(".facts .move")).to_have_text(["expires in 10 h", "first part expires in 10 min"])

    edit(page, '"1234"', '"5678", "new": null')
    assert int(page.get_by_label("Expires in seconds").input_value()) > 36000
    peer.put("/doc/visit/user", '"bob"')
    submit(page, "Save")
    assert peer.get("/doc/visit").json() == {"code": "5678", "new": None, "user": "bob"}
    assert ttl(peer, "/doc/visit/code") <= 650 and ttl(peer, "/doc/visit/new") > 36000


def test_a_deleted_key_returns_only_whole_and_on_request(page: Page, peer: HttpPeer, redis: Redis) -> None:
    peer.put("/doc/ended?ttl=5000", '{"role": "guest", "user": "ada"}')
    open_key(page, peer, "ended")
    edit(page, "guest", "admin")
    redis.delete("ended")
    click(page, "Save")
    expect(page.get_by_role("dialog").last).to_contain_text("This key has been deleted")
    click(page, "Cancel")
    assert peer.get("/doc/ended").status_code == 404

    click(page, "Save")
    agree(page, "creates it again")
    assert peer.get("/doc/ended").json() == {"role": "admin", "user": "ada"}
    assert 4900 < ttl(peer, "/doc/ended") <= 5001


def test_a_concurrent_change_is_overwritten_only_on_request(page: Page, peer: HttpPeer) -> None:
    for key, url, content_type in [("raced", "/doc/raced/city", "application/json"), ("note", "/kv/note", "text/plain")]:
        peer.put(url, '"London"', content_type)
        open_key(page, peer, key)
        edit(page, "London", "Paris")
        peer.put(url, '"Rome"', content_type)
        click(page, "Save")
        expect(page.get_by_role("dialog").last).to_contain_text(re.compile('Another client has changed .* to: "Rome"'))

        # The user has agreed to overwrite Rome, and nothing else.
        peer.put(url, '"Oslo"', content_type)
        click(page, "Save anyway")
        expect(page.get_by_role("alert")).to_contain_text("nothing was written")
        assert peer.get(url).text == '"Oslo"'

        click(page, "Save")
        expect(page.get_by_role("dialog").last).to_contain_text("Oslo")
        peer.put("/doc/raced/unrelated", "1")
        submit(page, "Save anyway")
        assert peer.get(url).text == '"Paris"'


def test_an_edit_keeps_a_sorted_set_and_its_expiry(page: Page, peer: HttpPeer, redis: Redis) -> None:
    redis.zadd("ranking", {"a": 1, "b": 2})
    redis.expire("ranking", 5000)
    open_key(page, peer, "ranking")
    edit(page, "1E-0", '"high"')
    click(page, "Save")
    expect(page.get_by_role("alert")).to_contain_text("must be a number")

    redis.expireat("ranking", 4_000_000_000)
    page.locator("dialog textarea").fill('{"a": 2000, "b": 2E-0, "c": 1e-7}')
    submit(page, "Save")
    assert redis.zrange("ranking", 0, -1, withscores=True) == [(b"c", 1e-7), (b"b", 2), (b"a", 2000)]
    redis.zrem("ranking", "b")
    assert redis.expiretime("ranking") == 4_000_000_000

    page.reload()
    edit(page, "2000E-0", "-1e21")
    page.get_by_label("Expires in seconds").fill("6000")
    submit(page, "Save")
    assert redis.zrange("ranking", 0, -1, withscores=True) == [(b"a", -1e21), (b"c", 1e-7)]
    assert redis.ttl("ranking") <= 6000


def test_only_concurrent_values_are_called_versions(page: Page, peer: HttpPeer, redis: Redis) -> None:
    redis.hset("redis:hash", mapping={"name": "Ada", b"\xff": b"\xfe"})
    redis.sadd("redis:set", "a", "b", "c")
    redis.zadd("redis:sorted", {"a": 1, "b": 2})
    redis.incr("redis:counter")
    kinds = {
        "redis:hash": ["hash or document", "2 fields"],
        "redis:set": ["set", "3 members"],
        "redis:sorted": ["sorted set", "2 members"],
        "redis:counter": ["counter"],
    }
    for key, facts in kinds.items():
        open_key(page, peer, key)
        expect(page.locator(".facts .pill")).to_have_text(facts)
        expect(page.locator("#replicas")).to_contain_text("in sync")
        expect(page.locator("#key-detail")).not_to_contain_text("version", ignore_case=True)
    open_key(page, peer, "redis:hash")
    expect(page.locator("#entry .leaf")).to_have_text(['name"Ada"', r"\xff\xfe"])

    # Four values are stored, of which two are concurrent.
    peer.put("/doc/redis:siblings", '{"a": 0, "b": 0, "c": 0}')
    context = peer.context("/doc/redis:siblings")
    for text in ["1", "2"]:
        peer.put("/doc/redis:siblings/a", text, context=context)
    open_key(page, peer, "redis:siblings")
    expect(page.locator("#replicas li .pill.good").first).to_have_text("2 versions")


def test_a_sorted_set_is_shown_in_the_order_of_its_scores(page: Page, peer: HttpPeer, redis: Redis) -> None:
    redis.zadd("board", {"a": "inf", "b": 10, "c": 9.5, "2": 1, "10": 1, "1": 1, b"\xff": 1, "y": -3, "z": "-inf"})
    open_key(page, peer, "board")
    members = [member.decode(errors="backslashreplace") for member in redis.zrange("board", 0, -1)]
    expect(page.locator(".scores li .data")).to_have_text(members)
    expect(page.locator(".scores li .number")).to_have_text(["-inf", "-3", "1", "1", "1", "1", "9.5", "10", "inf"])

    peer.put("/doc/numbers", '{"a": 2, "b": 1E-0}')
    open_key(page, peer, "numbers")
    expect(page.locator(".facts .pill")).to_have_text(["document", "2 fields"])


def test_bytes_keep_their_encoding_type_and_expiry(page: Page, peer: HttpPeer, redis: Redis) -> None:
    values = {"crlf": b"\xef\xbb\xbfa\r\nb\r\n", "..": b"a\rb\n", "a/../b?c#d%": b"a\xff\x00"}
    for key, data in values.items():
        peer.put_all({"key": key, "base64": base64.b64encode(data).decode(), "content_type": "text/csv", "ttl": 5000})
        open_key(page, peer, key)
        edit(page, *(("a", "z") if key == "crlf" else ("61", "7a")))
        submit(page, "Save")
        assert redis.get(key) == data.replace(b"a", b"z")
        result = peer.read(key)
        assert result["value"]["content_type"] == "text/csv" and 4000 < result["ttl"] <= 5001

    redis.incr("typed:counter")
    redis.sadd("typed:set", b"\xff")
    for key, text in [("typed:counter", "1"), ("typed:set", r"\xff")]:
        open_key(page, peer, key)
        expect(page.locator("#entry .value .data")).to_have_text(text)
        expect(page.get_by_role("button", name="Edit")).to_have_count(0)


def test_stored_text_is_never_markup(page: Page, peer: HttpPeer, redis: Redis, faults: list[str]) -> None:
    markup = "<img src=x onerror=alert(1)>"
    peer.put_all(
        {"key": f"odd{markup}", "json": {markup: markup}}, {"key": "odd\u202e\\", "text": markup, "content_type": "text/html"}
    )
    redis.set(b"odd\xff", markup)
    page.goto(f"{peer.url}/#keys")
    page.get_by_label("Key prefix").fill("odd")
    names = [f"odd{markup}", r"odd\xe2\x80\xae" + "\\\\", r"odd\xff"]
    expect(page.locator("#key-list a")).to_have_text(names)
    for name in names:
        page.get_by_role("link", name=name).click()
        expect(page.locator("#entry h2")).to_have_text(name)
        expect(page.locator("#entry .value")).to_contain_text(markup)
        assert page.locator("main img").count() == 0
    page.get_by_label("Key prefix").fill(r"odd\xff")
    expect(page.locator("#key-list a")).to_have_text(names[2:])
    attempt = "() => { try { document.body.innerHTML = '<b>'; } catch (error) { return error.name; } }"
    assert not faults
    with page.expect_console_message(lambda line: "TrustedHTML" in line.text):
        assert page.evaluate(attempt) == "TypeError"
    faults.clear()


def test_siblings_are_resolved_with_a_click(page: Page, peer: HttpPeer) -> None:
    def keep(text: str) -> None:
        page.get_by_role("article").filter(has_text=text).get_by_role("button", name="Keep this").click()

    peer.put("/doc/cart", '{"a.b": {"city": "London"}, "n": 1}')
    context = peer.context("/doc/cart")
    for text in ['"Paris"', '"Rome"']:
        peer.put("/doc/cart/a.b/city", text, context=context)
    open_key(page, peer, "cart")
    expect(page.get_by_role("article")).to_have_count(2)
    left, right = (card.bounding_box() for card in page.get_by_role("article").all())
    assert left["y"] == right["y"] and left["x"] + left["width"] < right["x"]
    expect(page.locator("#replicas")).to_contain_text("newest sibling")
    keep("Rome")
    expect(page.get_by_role("button", name="Edit")).to_be_visible()
    assert peer.get("/doc/cart").json() == {"a.b": {"city": "Rome"}, "n": 1}

    # Keeping the object would drop the conflict inside it.
    peer.put("/doc/nested", "0")
    context = peer.context("/kv/nested")
    for path, text in [("/a", "1"), ("/a", "2"), ("", '"scalar"')]:
        peer.put(f"/doc/nested{path}", text, context=context)
    open_key(page, peer, "nested")
    expect(page.get_by_role("article").filter(has_text="resolve the conflicts inside it")).to_have_count(1)
    expect(page.get_by_role("button", name="Keep this")).to_have_count(3)

    # In a response, these two look the same.
    for key, kept, kind in [("twins-1", "document", "json"), ("twins-2", "bytes", "bytes")]:
        peer.put(f"/kv/{key}", "0")
        context = peer.context(f"/kv/{key}")
        peer.put(f"/kv/{key}?ttl=5000", '{"text": "x"}', context=context)
        peer.put(f"/kv/{key}?ttl=5000", "x", "application/octet-stream", context)
        open_key(page, peer, key)
        keep(kept)
        expect(page.get_by_role("button", name="Edit")).to_be_visible()
        result = peer.read(key)
        assert (result["status"], result["kind"], result["value"], result["ttl"] > 4000) == (200, kind, {"text": "x"}, True)

    context = peer.context("/kv/cart")
    peer.put("/kv/cart", LARGE, "video/mp4", context)
    peer.put("/kv/cart", "small", "text/plain", context)
    open_key(page, peer, "cart")
    keep("video/mp4")
    submit(page, "Keep")
    response = peer.get("/kv/cart")
    assert response.headers["Content-Type"] == "video/mp4" and response.content == LARGE


def test_concurrent_documents_are_whole_siblings(page: Page, peer: HttpPeer) -> None:
    peer.put("/doc/rivals", '{"city": "London"}')
    context = peer.context("/doc/rivals")
    for text in ['{"city": "Paris", "zip": "75007"}', '{"city": "Rome", "street": "Via Appia"}']:
        peer.put("/doc/rivals?ttl=5000", text, context=context)
    peer.request("POST", "/doc/rivals/visits", json={"increment": 1}).raise_for_status()
    open_key(page, peer, "rivals")
    expect(page.get_by_role("article")).to_have_count(2)

    page.get_by_role("article").filter(has_text="Rome").get_by_role("button", name="Keep this").click()
    expect(page.locator("#toast")).to_have_text("Resolved")
    assert peer.get("/doc/rivals").json() == {"city": "Rome", "street": "Via Appia", "visits": 1}
    assert 4900 < ttl(peer, "/doc/rivals") <= 5000
    assert "an amount" in [version["kind"] for version in peer.get("/why/rivals").json()["versions"]]


def test_a_key_at_a_typed_url_shows_each_edit(page: Page, peer: HttpPeer) -> None:
    peer.put("/doc/user:bob", '{"n": 1}')
    page.goto(f"{peer.url}/?from=chat#keys/user:bob")
    for old, new in [("1", "22"), ("22", "333")]:
        edit(page, old, new)
        submit(page, "Save")
        expect(page.locator("#entry .value .number")).to_have_text(new)
    assert peer.get("/doc/user:bob").json() == {"n": 333}


def test_a_change_of_the_format_keeps_the_bytes(page: Page, peer: HttpPeer) -> None:
    peer.put("/kv/spelled", b"hi\xff", "application/octet-stream")
    open_key(page, peer, "spelled")
    click(page, "Edit")
    chosen, text = page.get_by_label("Format"), page.locator("dialog textarea")
    chosen.select_option("text")
    expect(page.get_by_role("dialog")).to_contain_text("not text")
    expect(chosen).to_have_value("hex")

    text.fill("68 69 0d 0a")
    for name, spelled in [("text", "hi\n"), ("hex", "68 69 0d 0a"), ("text", "hi\n")]:
        chosen.select_option(name)
        expect(text).to_have_value(spelled)
    submit(page, "Save")
    assert peer.get("/kv/spelled").content == b"hi\r\n"


def test_siblings_are_merged_by_typing_and_a_survivor_is_reported(page: Page, peer: HttpPeer) -> None:
    peer.put("/doc/basket", '{"items": []}')
    context = peer.context("/doc/basket")
    for text in ['["milk"]', '["eggs"]']:
        peer.put("/doc/basket/items", text, context=context)
    open_key(page, peer, "basket")

    click(page, "Type a merged value")
    peer.put("/doc/basket/items", '["tea"]', context=context)
    page.locator("dialog textarea").fill('["milk", "eggs"]')
    click(page, "Save")
    expect(page.get_by_role("dialog").last).to_contain_text("Another client has changed the field items")
    click(page, "Cancel")
    expect(page.locator("dialog textarea")).to_have_value('["milk", "eggs"]')

    page.locator("dialog textarea").fill('["milk", "eggs", "tea"]')
    click(page, "Save")
    agree(page, "tea", "Keep anyway")
    expect(page.locator("#toast")).to_have_text("Resolved")
    assert peer.get("/doc/basket").json() == {"items": ["milk", "eggs", "tea"]}

    click(page, "Delete")
    peer.put("/doc/basket/owner", '"ada"')
    submit(page, "Delete")
    expect(page.locator("#toast")).to_contain_text("The key still exists")


def test_a_save_that_outlasts_cancel_is_shown(page: Page, peer: HttpPeer) -> None:
    peer.put("/kv/late", "old", "text/plain")
    open_key(page, peer, "late")
    edit(page, "old", "new")
    held = []
    page.route("**/transact", lambda route: held.append(route) if "if_match" in route.request.post_data else route.fallback())
    with page.expect_request(lambda request: "if_match" in (request.post_data or "")):
        click(page, "Save")
    click(page, "Cancel")
    expect(page.locator("dialog")).to_have_count(0)

    held[0].continue_()
    expect(page.locator("#entry .value")).to_have_text("new")
    expect(page.locator("#toast")).to_have_text("Saved")


def test_a_delete_keeps_the_pages_of_the_list(page: Page, peer: HttpPeer) -> None:
    peer.put_all(*({"key": f"long/{number:03}", "json": number} for number in range(110)))
    page.goto(f"{peer.url}/#keys")
    page.get_by_label("Key prefix").fill("long/")
    expect(page.locator("#key-list a")).to_have_text([f"long/{number:03}" for number in range(100)])
    click(page, "Load more")
    page.get_by_role("link", name="long/105").click()
    click(page, "Delete")
    submit(page, "Delete")
    expect(page.locator("#key-status")).to_have_text("109 keys")


def test_files_come_back_unchanged(page: Page, peer: HttpPeer) -> None:
    page.goto(f"{peer.url}/#keys")
    for name, content_type, data in [("a.json", "application/json", b'{ "b":1, "a":2 }\n'), ("b.png", "image/png", LARGE)]:
        upload(page, name, content_type, data)
        assert downloaded(page) == data
    assert peer.get("/kv/b.png").headers["Content-Type"] == "image/png"


def test_a_token_is_asked_for_and_stays_out_of_urls(page: Page, cluster: list[HttpPeer], token: str) -> None:
    urls: list[str] = []
    page.on("request", lambda request: urls.append(request.url))
    page.goto(f"{cluster[2].url}/#keys")
    for reason, entered in [("requires a token", "wrong-horse-battery"), ("not accepted", token)]:
        expect(page.get_by_role("dialog")).to_contain_text(reason)
        page.keyboard.type(f"{entered}\n")
    expect(page.locator("#served-by")).to_contain_text("peer-3")
    upload(page, "private.bin", "", LARGE)

    # Headless Chromium cannot show the file picker, so it is replaced by a file in the browser's private storage.
    file = "(await navigator.storage.getDirectory()).getFileHandle('saved', {create: true})"
    page.evaluate(f"() => {{ window.showSaveFilePicker = async () => {file}; }}")
    click(page, "Download")
    expect(page.locator("#toast")).to_have_text("Downloaded private.bin")
    assert page.evaluate(f"async () => (await (await {file}).getFile()).size") == len(LARGE)
    page.evaluate("() => { window.showSaveFilePicker = undefined; }")
    assert downloaded(page) == LARGE
    assert not any(token in url for url in urls)


def sign_in(page: Page, peer: HttpPeer, token: str) -> None:
    headers = {"Authorization": f"Bearer {token}"}
    wait_until("the token to reach the peer", lambda: peer.request("GET", "/status", headers=headers).ok)
    page.goto(f"{peer.url}/#keys")
    expect(page.get_by_role("dialog")).to_contain_text("requires a token")
    page.keyboard.type(f"{token}\n")


def test_a_read_only_token_gets_its_keys_and_no_buttons_that_write(page: Page, cluster: list[HttpPeer], peer: HttpPeer) -> None:
    prefixes = ["--prefix", "app/", "--prefix", "<b>", "--prefix", "app/a"]
    peer.put_all(*({"key": key, "text": "text"} for key in ["app/a", "app/b", "<b>old", "apple"]))
    sign_in(page, cluster[2], peer.henge("token", "create", "viewer", "--rights", "read", *prefixes).strip())
    expect(page.locator("#key-list a")).to_have_text(["<b>old", "app/a", "app/b"])
    expect(page.locator("#grant")).to_contain_text("may only read the keys that start with")

    page.get_by_label("Key prefix").fill("ap")
    expect(page.locator("#key-list a")).to_have_text(["app/a", "app/b"])
    page.get_by_role("link", name="app/a").click()
    expect(page.locator("#keys").get_by_role("button")).to_have_text(["Download", "Reload"])


def test_a_new_key_starts_with_the_prefix_of_the_token(page: Page, cluster: list[HttpPeer], peer: HttpPeer) -> None:
    sign_in(page, cluster[2], peer.henge("token", "create", "shop", "--rights", "write", "--prefix", "shop/").strip())
    click(page, "New key")
    name = page.get_by_label("Key", exact=True)
    expect(name).to_have_value("shop/")

    name.fill("elsewhere")
    page.locator("dialog textarea").fill("1")
    click(page, "Create")
    expect(page.get_by_role("alert")).to_contain_text("Not allowed")
    name.fill("shop/a")
    submit(page, "Create")
    expect(page.locator("#key-list a")).to_have_text(["shop/a"])


def test_each_database_has_its_own_keys(page: Page, peer: HttpPeer, redis: Redis, resp_port: int) -> None:
    third = Redis("127.0.0.1", resp_port, db=3)
    redis.set("numbered", "zero")
    third.set("numbered", "three")

    page.goto(f"{peer.url}/#keys")
    page.get_by_label("Redis database").select_option("Database 3")
    expect(page.locator("#key-list a")).to_have_text(["numbered"])
    page.locator("#key-list a").click()
    expect(page.locator("#entry h2")).to_have_text("numbered (database 3)")
    expect(page.locator("#entry")).to_contain_text("three")

    click(page, "New key")
    page.get_by_label("Key", exact=True).fill("created")
    page.locator("dialog textarea").fill("1")
    submit(page, "Create")
    assert [client.get("created") for client in (redis, third)] == [None, b"1"]
