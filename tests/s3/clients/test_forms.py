"""Form uploads that boto3 signs. test_application.py submits them from a browser."""

import hmac
from base64 import b64encode, encodebytes
from email.header import decode_header, make_header
from hashlib import md5
from urllib.parse import parse_qs, urlsplit
from xml.etree import ElementTree

import pytest
import requests
from botocore.config import Config
from cluster import CHUNKED_BYTES, KIB, data, keys, read, read_bucket, tags


def sign(s3, bucket, fields=None, conditions=(), **options):
    """A form for the folder `up/`, whose policy fixes these fields."""
    fields = fields or {}
    exact = [{name: value} for name, value in fields.items()]
    return s3.generate_presigned_post(bucket, "up/${filename}", dict(fields), [*exact, *conditions], **options)


def submit(cluster, form, changes=None, content=b"new", name="a", **options):
    return cluster.request("POST", form["url"], data=form["fields"] | (changes or {}), files={"file": (name, content)}, **options)


def refusal(response):
    return f"{response.status_code} {ElementTree.fromstring(response.content).findtext('Code')}"


@pytest.mark.parametrize("version", ["s3", "s3v4"])
def test_files_of_any_size_are_stored_with_their_fields(cluster, s3, bucket, version):
    tagging = "<Tagging><TagSet><Tag><Key>a</Key><Value>b &amp; c</Value></Tag></TagSet></Tagging>"
    fields = {"acl": "private", "Content-Type": "image/png", "x-amz-meta-user": "ada", "tagging": tagging}
    form = sign(cluster.client(1, Config(signature_version=version)), bucket, fields)

    for size in [0, 64 * KIB, 64 * KIB + 1, CHUNKED_BYTES]:
        response = submit(cluster, form, {"x-ignore-note": "any"}, data(size), "dir/größe +1.png")
        assert (response.status_code, response.headers["ETag"]) == (204, f'"{md5(data(size)).hexdigest()}"')
        stored = s3.get_object(Bucket=bucket, Key="up/größe +1.png")
        assert (stored["Body"].read(), stored["ContentType"], stored["Metadata"]) == (data(size), "image/png", {"user": "ada"})
    assert tags(s3, bucket, "up/größe +1.png") == {"a": "b & c"}

    signature = "signature" if version == "s3" else "x-amz-signature"
    assert refusal(submit(cluster, form, {signature: None})) == "403 AccessDenied"
    assert refusal(submit(cluster, form, {"policy": sign(s3, bucket)["fields"]["policy"]})) == "403 SignatureDoesNotMatch"


def test_metadata_beyond_ascii_is_returned_in_encoded_words(cluster, s3, bucket):
    long = "a" + "語 é😀" * 30
    assert submit(cluster, sign(s3, bucket, {"x-amz-meta-name": "résumé.pdf", "x-amz-meta-long": long})).status_code == 204
    s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/up/a")

    for response in [s3.head_object(Bucket=bucket, Key="up/a"), s3.get_object(Bucket=bucket, Key="copy")]:
        metadata = response["Metadata"]
        assert metadata["name"] == "=?UTF-8?B?csOpc3Vtw6kucGRm?="
        assert str(make_header(decode_header(metadata["long"]))) == long
        assert max(map(len, metadata["long"].split())) <= 75


def test_a_policy_may_be_written_in_the_dialect_of_amazon(cluster, s3, bucket):
    def form(conditions, encode=b64encode):
        policy = encode(f'{{"expiration": "2200-01-01T00:00:00Z", "conditions": [{{"bucket": "{bucket}"}}, {conditions}], }}'.encode())
        signature = b64encode(hmac.digest(cluster.secret_key.encode(), policy, "sha1"))
        return {"url": f"/{bucket}", "fields": {"AWSAccessKeyId": cluster.access_key, "policy": policy, "signature": signature}}

    for conditions, key in [
        ('["starts-with", "$key", "up/",],\n', "up/a"),
        (r'["eq", "\$key", "up/\$5\v"]', "up/$5\v"),
        (r'{"key": "up/\",]\\$",}', 'up/",]\\$'),
    ]:
        assert submit(cluster, form(conditions), {"key": key}).status_code == 204, conditions
        assert read(s3, bucket, key) == b"new"
        assert refusal(submit(cluster, form(conditions), {"key": "other"})) == "403 AccessDenied"

    assert submit(cluster, form('{"key": "k"}', encodebytes), {"key": "k"}).status_code == 204
    for conditions in ['{"key": "k"},,', '{"key": "k"}, {,}', r'{"key": "\k"}']:
        assert refusal(submit(cluster, form(conditions), {"key": "k"})) == "400 InvalidPolicyDocument", conditions


def test_a_form_chooses_its_response(cluster, s3, bucket):
    created = submit(cluster, sign(s3, bucket, {"success_action_status": "201"}), name="<a>&b")
    assert (created.status_code, ElementTree.fromstring(created.content).findtext("{*}Key")) == (201, "up/<a>&b")
    assert created.headers["Location"] == f"{cluster.endpoints[0]}/{bucket}/up/%3Ca%3E%26b"

    moved = submit(cluster, sign(s3, bucket, {"success_action_redirect": "https://app.test/done?id=1#top"}), name="<a>&b")
    url = urlsplit(moved.headers["Location"])
    assert (moved.status_code, url.fragment) == (303, "top")
    assert parse_qs(url.query) == {"id": ["1"], "bucket": [bucket], "key": ["up/<a>&b"], "etag": [moved.headers["ETag"]]}


def test_only_what_the_policy_allows_is_stored(cluster, s3, bucket):
    form = sign(s3, bucket, {"x-amz-meta-user": "ada"}, [["starts-with", "$Content-Type", "image/"]])
    form["fields"]["Content-Type"] = "image/png"
    for changes in [
        {"key": "elsewhere"},
        {"x-amz-meta-user": "bob"},
        {"x-amz-meta-user": None},
        {"x-amz-meta-role": "admin"},
        {"Content-Type": "text/html"},
        {"Content-Type": "image/png, text/html"},
        {"success_action_redirect": "https://other.test"},
    ]:
        assert refusal(submit(cluster, form, changes)) == "403 AccessDenied", changes
    assert refusal(submit(cluster, form | {"url": f"/{bucket}-other"}, {"bucket": bucket})) == "403 AccessDenied"
    assert refusal(submit(cluster, sign(s3, bucket, ExpiresIn=-1))) == "403 AccessDenied"
    assert refusal(submit(cluster, sign(s3, bucket, conditions=[["ends-with", "$key", "a"]]))) == "400 InvalidPolicyDocument"
    assert keys(s3, bucket) == []

    assert submit(cluster, form, headers={"x-amz-meta-role": "admin", "Cache-Control": "max-age=0"}).status_code == 204
    head = s3.head_object(Bucket=bucket, Key="up/a")
    assert (head["Metadata"], head.get("CacheControl")) == ({"user": "ada"}, None)


@pytest.mark.parametrize("is_range", [True, False])
@pytest.mark.parametrize("size", [10, 64 * KIB, 150 * KIB, CHUNKED_BYTES])
def test_the_allowed_lengths_are_exact(cluster, s3, bucket, size, is_range):
    if is_range:
        form = sign(s3, bucket, conditions=[["content-length-range", size, float(size)]])
    else:
        form = sign(s3, bucket, {"Content-Length": str(size)})
    assert submit(cluster, form, content=data(size)).status_code == 204
    assert refusal(submit(cluster, form, content=data(size - 1))) == "400 EntityTooSmall"
    assert refusal(submit(cluster, form, content=data(size + 1))) == "400 EntityTooLarge"
    assert read(s3, bucket, "up/a") == data(size)


def test_a_form_has_the_rights_of_its_token(cluster, s3, bucket):
    form = sign(cluster.client_with_token(bucket, "--rights", "write", "--prefix", f"{bucket}/up/a"), bucket)
    assert submit(cluster, form).status_code == 204
    assert refusal(submit(cluster, form, name="b")) == "403 AccessDenied"

    cluster.henge("token", "revoke", bucket)
    assert refusal(submit(cluster, form, name="a2")) == "403 InvalidAccessKeyId"
    assert keys(s3, bucket) == ["up/a"]


def test_a_bad_form_leaves_the_old_object(cluster, s3, bucket):
    s3.put_object(Bucket=bucket, Key="up/a", Body=b"old")
    for fields, expected in [
        ({"If-None-Match": "*"}, "412 PreconditionFailed"),
        ({"x-amz-checksum-crc32": "AAAAAA=="}, "400 BadDigest"),
        ({"x-amz-meta-note": "a\r\nSet-Cookie: b"}, "400 InvalidArgument"),
        ({"x-amz-server-side-encryption": "AES256"}, "501 NotImplemented"),
        ({"acl": "public-read-write"}, "501 NotImplemented"),
        ({"KEY": "up/b"}, "400 MalformedPOSTRequest"),
        ({"note": "x" * 32 * KIB}, "400 MaxPostPreDataLengthExceededError"),
        ({str(number): "" for number in range(100)}, "400 MaxPostPreDataLengthExceededError"),
    ]:
        assert refusal(submit(cluster, sign(s3, bucket, fields))) == expected

    form = sign(s3, bucket)
    for files in [[("other", ("a", b"new"))], [("file", ("a", b"new"))] * 2, [("file", ("", b""))]]:
        assert refusal(cluster.request("POST", form["url"], data=form["fields"], files=files)) == "400 InvalidArgument"
    for size in [100, CHUNKED_BYTES]:
        whole = requests.Request("POST", form["url"], data=form["fields"], files={"file": ("a", data(size))}).prepare()
        cut = cluster.request("POST", form["url"], data=whole.body[:-4], headers={"Content-Type": whole.headers["Content-Type"]})
        assert refusal(cut) == "400 MalformedPOSTRequest"
    assert read_bucket(s3, bucket) == {"up/a": b"old"}
