"""Generates a client with openapi-python-client, and uses it with the peer at HENGE_URL."""

import importlib
import io
import json
import os
import re
import subprocess
import sys
from pathlib import Path

import jsonschema
import pytest

DOCUMENT = Path(__file__).parents[2] / "src/gateway/http/openapi.json"
TIMEOUT_SECONDS = 120


class Generated:
    """The generated package, and a connection to the peer."""

    def __init__(self):
        self.models = importlib.import_module("henge_client.models")
        self.types = importlib.import_module("henge_client.types")
        self.client = importlib.import_module("henge_client").Client(
            os.environ["HENGE_URL"], timeout=TIMEOUT_SECONDS, raise_on_unexpected_status=True, httpx_args={"trust_env": False}
        )

    def call(self, operation, status, *arguments, **options):
        """Calls an operation, checks its status, and returns the response."""
        module = importlib.import_module(f"henge_client.api.default.{operation}")
        response = module.sync_detailed(*arguments, client=self.client, **options)
        assert response.status_code == status, response.content
        return response


@pytest.fixture(scope="module")
def generation(tmp_path_factory):
    """Makes the package importable, and yields the generator's output."""
    folder = tmp_path_factory.mktemp("generated")
    # The hooks only format the code.
    (folder / "config.json").write_text('{"post_hooks": []}')
    command = [sys.executable, "-m", "openapi_python_client", "generate", "--path", DOCUMENT, "--meta", "none"]
    command += ["--config", folder / "config.json", "--output-path", folder / "henge_client"]
    result = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)
    assert result.returncode == 0, result.stdout + result.stderr

    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(folder)
        yield result.stdout + result.stderr


@pytest.fixture(scope="module")
def api(generation):
    api = Generated()
    with api.client:
        yield api


def assert_conforms(value, schema):
    components = json.loads(DOCUMENT.read_text())["components"]
    jsonschema.validate(value, {"$ref": f"#/components/schemas/{schema}", "components": components})


def test_the_generator_omits_only_the_body_of_the_metrics(generation):
    assert re.findall(r"(?m)^(?:WARNING|Unable) .*", generation) == ["WARNING parsing GET /metrics within default."], generation


def test_the_document_avoids_what_breaks_openapi_generator():
    """CI does not run that generator, which needs Java. It rejects these, or makes clients that cannot send them."""
    text = DOCUMENT.read_text()
    assert '"oneOf"' not in text
    assert '"type": [' not in text

    document = json.loads(text)
    assert "identifier" in document["info"]["license"]
    operations = [operation for item in document["paths"].values() for operation in item.values() if "requestBody" in operation]
    assert {len(operation["requestBody"]["content"]) for operation in operations} == {1}


def test_bytes(api):
    data = bytes(range(256))
    api.call("put_value", 201, "files/a b", body=api.types.File(io.BytesIO(data)), w="all", ttl="600")
    found = api.call("get_value", 200, "files/a b", r="2")
    assert found.parsed.payload.read() == data
    assert 0 < int(found.headers["Henge-TTL"]) <= 600

    api.call("expire_value", 204, "files/a b", expire="never")
    api.call("delete_value", 204, "files/a b")
    assert api.call("get_value", 404, "files/a b").parsed.type_ == "urn:henge:problem:not-found"


def test_documents_and_nested_paths(api):
    api.call("put_document", 201, "ada", body={"born": 1815, "home": {"city": "London"}, "tags": ["a", "b"]})
    api.call("patch_document", 204, "ada", body={"born": None, "name": "Ada"})
    api.call("put_document", 201, "ada", path="home.city", body="Paris")
    api.call("patch_document", 204, "ada", path="home.street", body={"number": 7})
    api.call("delete_document", 428, "ada", path="tags.0")
    etag = api.call("get_document", 200, "ada", path="tags").headers["ETag"]
    api.call("delete_document", 204, "ada", path="tags.0", if_match=etag)

    assert api.call("get_document", 200, "ada", path="home.street.number").parsed == 7
    assert api.call("get_member", 200, "ada", "name").parsed == "Ada"
    expected = {"name": "Ada", "home": {"city": "Paris", "street": {"number": 7}}, "tags": ["b"]}
    assert api.call("get_document", 200, "ada").parsed == expected


def test_siblings(api):
    context = api.call("put_document", 201, "cart", body={"milk": 1}).headers["Henge-Context"]
    for count in 2, 3:
        api.call("put_document", 201, "cart", body={"milk": count}, henge_context=context)
    assert [conflict.path for conflict in api.call("get_document", 300, "cart").parsed.conflicts] == [""]

    whole = api.call("get_document", 200, "cart", siblings=True).parsed
    assert_conforms(whole, "WholeValues")
    assert sorted(cart["milk"] for cart in whole["values"]) == [2, 3]


def test_counters_and_sets(api):
    api.call("update_document", 204, "article", path="counts.views", body=api.models.Update(increment=2))
    api.call("update_member", 204, "article", "tags", body=api.models.Update(add=["rust"], remove=["draft"]))
    assert api.call("get_document", 200, "article").parsed == {"counts": {"views": 2}, "tags": ["rust"]}


def test_batches(api):
    models = api.models
    binary = {"base64": "/w=="}
    entries = [
        models.BatchPutEntry("batch:a", text="hi", ttl=600),
        models.BatchPutEntry(binary, json={"n": 1}, ttl="keep"),
        models.BatchPutEntry("batch:c", base64="//4="),
    ]
    written = api.call("batch_put", 200, body=models.BatchPut(entries)).parsed
    assert [result.status for result in written.results] == [201, 201, 201]

    # This key describes an S3 bucket.
    doomed = [models.BatchDeleteEntry("batch:c"), models.BatchDeleteEntry(".buckets/files")]
    deleted = api.call("batch_delete", 200, body=models.BatchDelete(doomed)).parsed
    assert [result.status for result in deleted.results] == [204, 409]
    assert_conforms(deleted.to_dict(), "BatchResults")

    text, document, missing = api.call("batch_get", 200, body=models.BatchGet(["batch:a", binary, "batch:c"])).parsed.results
    assert (text.value, document.key, document.value, missing.status) == ({"text": "hi"}, binary, {"n": 1}, 404)
    assert text.etag == api.call("head_value", 200, "batch:a").headers["ETag"]


def test_a_transaction(api):
    count = api.models.TransactionOperation("{shop}orders", increment=1)
    create = api.models.TransactionOperation("{shop}order:1", if_absent=True, json={"total": 120})
    transaction = api.models.Transaction([count, create])
    assert api.call("transact", 200, body=transaction).parsed.results[0].sum_ == 1

    refused = api.call("transact", 412, body=transaction)
    assert refused.parsed.operation == 1
    assert_conforms(json.loads(refused.content), "Problem")


def test_a_scan_and_the_delete_of_its_prefix(api):
    entries = [api.models.BatchPutEntry(f"order:{n}", json={"total": n}) for n in range(8)]
    api.call("batch_put", 200, body=api.models.BatchPut(entries), w="all")

    totals = []
    before = api.types.UNSET
    for _ in entries:
        options = {"prefix": "order:", "where": ["total>=2", "total!=5"], "values": True, "reverse": True, "limit": 2}
        page = api.call("list_keys", 200, before=before, **options).parsed
        assert_conforms(page.to_dict(), "Keys")
        totals += [entry.value["total"] for entry in page.entries]
        if not page.more:
            break
        before = page.cursor
    assert totals == [7, 6, 4, 3, 2]

    first = api.call("delete_keys", 200, prefix="order:", limit=5).parsed
    assert_conforms(first.to_dict(), "DeletedKeys")
    rest = api.call("delete_keys", 200, prefix="order:", after=first.cursor).parsed
    assert (first.deleted, rest.deleted, rest.next_) == (5, 3, None)
    assert api.call("list_keys", 200, prefix="order:").parsed.keys == []


def test_the_change_feed(api):
    api.call("put_document", 201, "feed:a", body={"n": 1}, ttl="600", w="all")
    first = api.call("get_changes", 200, body=api.models.ChangesRequest(prefix="feed:", wait=0)).parsed
    second = api.call("get_changes", 200, body=api.models.ChangesRequest(prefix="feed:", cursor=first.cursor, wait=0)).parsed
    assert_conforms(second.to_dict(), "ChangePage")
    assert [(event.key, event.value) for event in second.events] == [("feed:a", {"n": 1})]


@pytest.mark.parametrize("operation", ["get_status", "get_cluster", "get_ring", "get_overview", "get_activity"])
def test_a_report_on_the_cluster_is_parsed(api, operation):
    response = api.call(operation, 200)
    assert response.parsed.to_dict() == json.loads(response.content)
