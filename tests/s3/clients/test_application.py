"""A web application as a Compose file sets it up: fixed credentials, `mc`, and uploads from a browser, through restarts."""

import html
import shutil
import threading
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import boto3
import pytest
import requests
from cluster import (
    CHUNKED_BYTES,
    PEERS,
    TIMEOUT_SECONDS,
    data,
    fails,
    keys,
    overdue_rule,
    publish,
    read_bucket,
    run,
)
from peers import temporary_cluster, wait_until
from playwright.sync_api import sync_playwright

ACCESS_KEY = "application"
SECRET_KEY = "chosen/in+advance"
BUCKET = "media"
FETCH_FORM = """async () => {
    const form = document.forms[0];
    const response = await fetch(form.action, { method: "POST", body: new FormData(form) });
    return response.status;
}"""
# A listener for progress makes the browser send a preflight, which a form otherwise lacks.
POST_WITH_PROGRESS = """() => new Promise((resolve) => {
    const request = new XMLHttpRequest();
    request.upload.onprogress = () => {};
    request.onloadend = () => resolve(request.status);
    request.open("POST", document.forms[0].action);
    request.send(new FormData(document.forms[0]));
})"""
FETCH_URL = """([url, options]) => fetch(url, options).then(
    async (response) => [response.status, response.headers.get("ETag"), await response.text()],
    () => "blocked",
)"""


@pytest.fixture
def deployment(pytestconfig, environment, tmp_path):
    """Peers that have yet to form a cluster."""
    secret = tmp_path / "secret"
    secret.write_text(SECRET_KEY + "\r\n", encoding="utf-8-sig")
    flags = ["--sync", "never", "--s3-access-key", ACCESS_KEY, "--s3-secret-key-file", str(secret)]
    with temporary_cluster(pytestconfig.getoption("--henge"), flags, frontends=["s3"]) as deployment:
        deployment.start_peers(PEERS)
        yield deployment


class Site:
    """The application's pages, in a browser."""

    def __init__(self, origin, page):
        self.origin = origin
        self.page = page

    def fill_form(self, s3, name, content, **fields):
        conditions = [["content-length-range", 1, CHUNKED_BYTES], *({field: value} for field, value in fields.items())]
        form = s3.generate_presigned_post(BUCKET, "uploads/${filename}", fields, conditions)
        hidden = "".join(f'<input type=hidden name={field} value="{html.escape(text)}">' for field, text in form["fields"].items())

        self.page.goto(f"{self.origin}/done.html")
        self.page.set_content(
            f'<form action="{form["url"]}" method=post enctype=multipart/form-data accept-charset=utf-8>'
            f"{hidden}<input type=file name=file><input type=submit name=send></form>"
        )
        self.page.set_input_files("[name=file]", {"name": name, "mimeType": "image/png", "buffer": content})

    def submit(self, s3, name, content):
        self.fill_form(s3, name, content, success_action_redirect=f"{self.origin}/done.html")
        self.page.click("[name=send]")
        self.page.wait_for_url(lambda url: url.startswith(f"{self.origin}/done.html?bucket={BUCKET}&key=uploads"))

    def fetch(self, s3, name, content):
        """Uploads from a script, which sees the status only if CORS allows it."""
        self.fill_form(s3, name, content)
        return self.page.evaluate(FETCH_FORM)

    def request(self, url, **options):
        """The status, ETag and body that a script sees, or "blocked"."""
        return self.page.evaluate(FETCH_URL, [url, options])


@pytest.fixture
def site(tmp_path_factory):
    directory = tmp_path_factory.mktemp("site")
    (directory / "done.html").write_text("Uploaded")
    handler = partial(SimpleHTTPRequestHandler, directory=directory)
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server, sync_playwright() as playwright:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=["--disable-gpu", "--disable-quic"])
        page = browser.new_page()
        page.set_default_timeout(TIMEOUT_SECONDS * 1000)
        yield Site(f"http://127.0.0.1:{server.server_port}", page)
        server.shutdown()


def endpoint(peer):
    return f"http://{peer.frontend('s3')}"


def client(peer, secret_key=SECRET_KEY):
    credentials = {"aws_access_key_id": ACCESS_KEY, "aws_secret_access_key": secret_key}
    return boto3.client("s3", "us-east-1", endpoint_url=endpoint(peer), **credentials)


def health(peer, route):
    return requests.get(f"{endpoint(peer)}/minio/health/{route}", timeout=TIMEOUT_SECONDS).status_code


def test_uploads_and_expiry_continue_through_a_rolling_restart(deployment, site):
    peers = deployment.started
    deployment.form_from(peers)
    mc = partial(run, "mcli", variables={"MC_UPDATE": "off", "MINIO_UPDATE": "off"})
    for peer in peers:
        mc("alias", "set", peer.name, endpoint(peer), ACCESS_KEY, SECRET_KEY)
        mc("ready", peer.name)
    mc("mb", "--ignore-existing", f"{peers[0].name}/{BUCKET}")
    rule = {"AllowedOrigins": [site.origin], "AllowedMethods": ["POST"]}
    client(peers[1]).put_bucket_cors(Bucket=BUCKET, CORSConfiguration={"CORSRules": [rule]})
    with fails(403, "SignatureDoesNotMatch"):
        client(peers[2], "another-secret").list_buckets()

    expected = {}
    for number, peer in enumerate(peers):
        left, right = (client(other) for other in peers if other is not peer)
        old = f"old-{number}/"
        left.put_object(Bucket=BUCKET, Key=f"{old}file")
        mc("ilm", "rule", "import", f"{peer.name}/{BUCKET}", stdin=overdue_rule(old))
        peer.stop()

        site.submit(left, f"größe {number}.png", data(CHUNKED_BYTES, number))
        assert site.fetch(right, f"{number}.png", b"small") == 204
        assert site.fetch(right, f"{number}.png", b"") == 400
        expected |= {f"uploads/größe {number}.png": data(CHUNKED_BYTES, number), f"uploads/{number}.png": b"small"}
        wait_until(f"{old} to expire", lambda s3=left, old=old: f"{old}file" not in keys(s3, BUCKET))

        peer.start(deployment.program)
        wait_until("links between all members", deployment.is_healthy)
        mc("ready", peer.name)
        assert read_bucket(client(peer), BUCKET) == expected


def test_without_cors_rules_a_page_can_do_only_what_was_signed(deployment, site):
    deployment.form_from(deployment.started)
    s3 = client(deployment.started[0])
    s3.create_bucket(Bucket=BUCKET)
    publish(s3, BUCKET)
    target = {"Bucket": BUCKET, "Key": "k"}

    site.fill_form(s3, "a.png", b"picture")
    assert site.page.evaluate(POST_WITH_PROGRESS) == 204
    put = s3.generate_presigned_url("put_object", target | {"ContentType": "image/png"})
    upload = partial(site.request, method="PUT", headers={"Content-Type": "image/png"})
    status, etag, _ = upload(put, body="value")
    assert (status, etag) == (200, s3.head_object(**target)["ETag"])

    # The first response enters the browser's cache without CORS headers, as that for an image does.
    get = s3.generate_presigned_url("get_object", target | {"ResponseCacheControl": "max-age=3600"})
    site.request(get, mode="no-cors")
    assert site.request(get) == [200, etag, "value"]

    # The cluster has no tokens, and the bucket is public. Neither opens it to a page.
    unsigned = get.partition("?")[0]
    for url in [unsigned, f"{unsigned}?AWSAccessKeyId=any&Expires=9999999999&Signature=any"]:
        assert site.request(url) == upload(url, body="other") == "blocked"
    assert site.request(get, credentials="include") == upload(put, body="other", credentials="include") == "blocked"
    assert read_bucket(s3, BUCKET) == {"k": b"value", "uploads/a.png": b"picture"}


def test_health_routes_follow_the_majority(deployment):
    first, second, third = deployment.started
    assert [health(first, route) for route in ["live", "ready", "cluster"]] == [200, 503, 503]
    deployment.form_from(deployment.started)
    assert health(first, "cluster?maintenance=true") == 200

    second.kill()
    wait_until("the first peer to be needed", lambda: health(first, "cluster?maintenance=true") == 412)
    assert health(first, "cluster") == 200

    third.kill()
    wait_until("the first peer to be cut off", lambda: health(first, "cluster/read") == 503)
    assert health(first, "live") == 200
