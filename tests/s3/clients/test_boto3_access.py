"""boto3: credentials, presigned URLs, public reads and CORS."""

import json
from xml.etree import ElementTree

import pytest
import requests
from botocore import UNSIGNED
from botocore.config import Config
from cluster import CHUNKED_BYTES, data, fails, keys, publish, read, read_bucket

ORIGIN = "https://app.example"


def error(response: requests.Response) -> tuple[int, str | None]:
    return response.status_code, None if response.ok else ElementTree.fromstring(response.content).findtext("Code")


def test_wrong_credentials_are_refused(cluster, bucket):
    for access_key, secret_key, code in [
        (cluster.access_key, "wrong", "SignatureDoesNotMatch"),
        ("unknown", cluster.secret_key, "InvalidAccessKeyId"),
    ]:
        with fails(403, code):
            keys(cluster.client(aws_access_key_id=access_key, aws_secret_access_key=secret_key), bucket)


def test_tokens_have_their_rights_and_prefixes(cluster, s3, bucket):
    other = f"{bucket}-other"
    s3.create_bucket(Bucket=other)
    writer = cluster.client_with_token("writer", "--rights", "write", "--prefix", f"{bucket}/")
    reader = cluster.client_with_token("reader", "--rights", "read")
    writer.put_object(Bucket=bucket, Key="k", Body=b"value")
    s3.put_object(Bucket=other, Key="secret", Body=b"secret")
    with fails(403, "AccessDenied"):
        keys(writer, other)
    with fails(403, "AccessDenied"):
        writer.copy_object(Bucket=bucket, Key="k", CopySource=f"{other}/secret")
    with fails(403, "AccessDenied"):
        reader.put_object(Bucket=bucket, Key="k", Body=data(CHUNKED_BYTES))
    assert read_bucket(reader, bucket) == {"k": b"value"}


@pytest.mark.parametrize(("version", "parameter"), [("s3", "AWSAccessKeyId"), ("s3v4", "X-Amz-Credential")], ids=["v2", "v4"])
def test_presigned_urls(cluster, s3, bucket, version, parameter):
    signer, key, body = cluster.client(1, Config(signature_version=version)), "a b+c/ü&.txt", data(CHUNKED_BYTES)

    def sign(operation: str, seconds: int = 3600, **options: str) -> str:
        url = signer.generate_presigned_url(operation, {"Bucket": bucket, "Key": key, **options}, seconds)
        assert f"{parameter}=" in url
        return url

    put = sign("put_object", ContentType="text/plain")
    assert error(cluster.request("PUT", put, data=body, headers={"Content-Type": "text/plain"})) == (200, None)
    assert error(cluster.request("PUT", put, data=b"x", headers={"Content-Type": "text/html"})) == (403, "SignatureDoesNotMatch")
    assert read(s3, bucket, key) == body

    get = sign("get_object", ResponseContentDisposition='attachment; filename="a b"')
    got = cluster.request("GET", get)
    assert (error(got), got.content) == ((200, None), body)
    assert (got.headers["Content-Type"], got.headers["Content-Disposition"]) == ("text/plain", 'attachment; filename="a b"')
    assert error(cluster.request("GET", get.replace(".txt", ".bin"))) == (403, "SignatureDoesNotMatch")
    assert error(cluster.request("DELETE", sign("get_object"))) == (403, "SignatureDoesNotMatch")


def test_a_url_that_is_presigned_with_the_defaults_works(cluster, s3, bucket):
    target = {"Bucket": bucket, "Key": "k"}
    assert error(cluster.request("PUT", s3.generate_presigned_url("put_object", target), data=b"value")) == (200, None)
    assert cluster.request("GET", s3.generate_presigned_url("get_object", target)).content == b"value"


def test_a_public_bucket_is_readable_but_not_writable(cluster, s3, bucket):
    anonymous = cluster.client(1, Config(signature_version=UNSIGNED))
    s3.put_object(Bucket=bucket, Key="k", Body=b"value")
    with fails(403, "AccessDenied"):
        read(anonymous, bucket, "k")
    publish(s3, bucket)
    with fails(403, "AccessDenied"):
        anonymous.put_object(Bucket=bucket, Key="k", Body=b"defaced")
    with fails(403, "AccessDenied"):
        anonymous.delete_object(Bucket=bucket, Key="k")
    assert read_bucket(anonymous, bucket) == {"k": b"value"}


def test_no_acl_publishes_a_bucket(cluster, s3, bucket):
    s3.put_object(Bucket=bucket, Key="k", Body=b"value")
    with fails(501, "NotImplemented"):
        s3.put_bucket_acl(Bucket=bucket, ACL="public-read")
    with fails(409, "BucketAlreadyOwnedByYou"):
        s3.create_bucket(Bucket=bucket, ACL="public-read")
    assert error(cluster.request("GET", f"/{bucket}/k")) == (403, "AccessDenied")

    with fails(501, "NotImplemented"):
        s3.create_bucket(Bucket=f"{bucket}-new", ACL="public-read")
    with fails(404):
        s3.head_bucket(Bucket=f"{bucket}-new")


def test_a_bucket_that_has_the_public_acl_keeps_it_until_it_is_made_private(cluster, s3, bucket):
    old = f"{bucket}-old"
    cluster.henge("put", f".buckets/{old}", json.dumps({"is_public": True}))
    s3.put_bucket_acl(Bucket=old, ACL="public-read")
    s3.put_object(Bucket=old, Key="k", Body=b"value")
    assert cluster.request("GET", f"/{old}/k").content == b"value"
    for request in s3.put_object, s3.put_object_acl:
        with fails(501, "NotImplemented"):
            request(Bucket=old, Key="k", ACL="private")

    s3.put_bucket_acl(Bucket=old, ACL="private")
    assert error(cluster.request("GET", f"/{old}/k")) == (403, "AccessDenied")


def test_a_policy_makes_a_prefix_public(cluster, s3, bucket):
    for key in "public/k", "private/k":
        s3.put_object(Bucket=bucket, Key=key, Body=b"value")
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{bucket}/public/*"}
    policy = {"Version": "2012-10-17", "Statement": [statement]}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps(policy))
    assert json.loads(s3.get_bucket_policy(Bucket=bucket)["Policy"]) == policy
    assert cluster.request("GET", f"/{bucket}/public/k").content == b"value"
    for path in f"/{bucket}/private/k", f"/{bucket}", "/":
        assert error(cluster.request("GET", path)) == (403, "AccessDenied")
    s3.delete_bucket_policy(Bucket=bucket)
    assert error(cluster.request("GET", f"/{bucket}/public/k")) == (403, "AccessDenied")


def test_a_policy_makes_the_location_public(cluster, s3, bucket):
    for action, resource, status in [
        ("s3:GetBucketLocation", f"{bucket}/*", 403),
        ("s3:ListBucket", bucket, 403),
        ("s3:GetBucketLocation", bucket, 200),
    ]:
        statement = {"Effect": "Allow", "Principal": "*", "Action": action, "Resource": f"arn:aws:s3:::{resource}"}
        s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": [statement]}))
        assert cluster.request("GET", f"/{bucket}?location").status_code == status
    assert error(cluster.request("GET", f"/{bucket}")) == (403, "AccessDenied")


def test_cors(cluster, s3, bucket):
    def preflight(origin: str, method: str) -> requests.Response:
        headers = {"Origin": origin, "Access-Control-Request-Method": method, "Access-Control-Request-Headers": "content-type"}
        return cluster.request("OPTIONS", f"/{bucket}/k", headers=headers)

    rule = {"AllowedOrigins": [ORIGIN], "AllowedMethods": ["GET", "PUT"], "AllowedHeaders": ["*"]}
    rule |= {"ExposeHeaders": ["ETag"], "MaxAgeSeconds": 600}
    s3.put_bucket_cors(Bucket=bucket, CORSConfiguration={"CORSRules": [rule]})
    assert s3.get_bucket_cors(Bucket=bucket)["CORSRules"] == [rule]
    allowed = preflight(ORIGIN, "PUT")
    assert allowed.status_code == 200
    assert "PUT" in allowed.headers["Access-Control-Allow-Methods"]
    for name, value in {"Allow-Origin": ORIGIN, "Allow-Headers": "content-type", "Max-Age": "600"}.items():
        assert allowed.headers[f"Access-Control-{name}"] == value
    assert preflight("https://other.example", "PUT").status_code == 403
    assert preflight(ORIGIN, "DELETE").status_code == 403

    url = s3.generate_presigned_url("put_object", {"Bucket": bucket, "Key": "k"})
    put = cluster.request("PUT", url, data=b"value", headers={"Origin": ORIGIN})
    assert (put.status_code, put.headers["Access-Control-Allow-Origin"]) == (200, ORIGIN)
    assert put.headers["Access-Control-Expose-Headers"].lower() == "etag"
    assert "Access-Control-Allow-Origin" not in cluster.request("PUT", url, headers={"Origin": "https://other.example"}).headers

    s3.delete_bucket_cors(Bucket=bucket)
    assert preflight(ORIGIN, "PUT").status_code == 403
    with fails(404, "NoSuchCORSConfiguration"):
        s3.get_bucket_cors(Bucket=bucket)


@pytest.mark.parametrize(("operator", "allowed"), [("StringEquals", ["a/*", "b/"]), ("StringLike", ["a/", "a/*", "a/x", "b/"])])
def test_a_condition_limits_the_prefixes_of_public_listings(cluster, s3, bucket, operator, allowed):
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:ListBucket", "Resource": f"arn:aws:s3:::{bucket}"}
    statement["Condition"] = {operator: {"s3:prefix": ["a/*", "b/"]}}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": [statement]}))
    s3.put_object(Bucket=bucket, Key="a/x")

    for prefix in ["", "a", "a/", "a/*", "a/x", "b/", "b/x"]:
        status = cluster.request("GET", f"/{bucket}", params={"prefix": prefix}).status_code
        assert status == (200 if prefix in allowed else 403), prefix
    assert cluster.request("GET", f"/{bucket}/a/x").status_code == 403


def test_pages_of_buckets_tell_nothing_of_hidden_ones(cluster, s3, bucket_name):
    names = [f"{bucket_name}-{letter}" for letter in "abcdef"]
    for name in names:
        s3.create_bucket(Bucket=name)
    visible = [names[0], names[2], names[4]]
    client = cluster.client_with_token(bucket_name, "--rights", "read", *(f"--prefix={name}/" for name in visible))

    for size, expected in [(2, [visible[:2], visible[2:]]), (3, [visible])]:
        pages = client.get_paginator("list_buckets").paginate(Prefix=f"{bucket_name}-", PaginationConfig={"PageSize": size})
        assert [[entry["Name"] for entry in page["Buckets"]] for page in pages] == expected


def test_a_copy_is_refused_before_its_source_is_read(cluster, s3, bucket):
    reader = cluster.client_with_token(bucket, "--rights", "read")
    upload = s3.create_multipart_upload(Bucket=bucket, Key="k")["UploadId"]
    with fails(403, "AccessDenied"):
        reader.upload_part_copy(Bucket=bucket, Key="k", UploadId=upload, PartNumber=1, CopySource=f"{bucket}/missing")


def test_an_object_accepts_the_acl_that_it_has(cluster, s3, bucket):
    s3.put_object(Bucket=bucket, Key="k")
    s3.put_object_acl(Bucket=bucket, Key="k", ACL="private")
    with fails(404, "NoSuchKey"):
        s3.put_object_acl(Bucket=bucket, Key="missing", ACL="private")
    with fails(403, "AccessDenied"):
        cluster.client_with_token(bucket, "--rights", "read").put_object_acl(Bucket=bucket, Key="k", ACL="private")

    publish(s3, bucket)
    s3.put_object_acl(Bucket=bucket, Key="k", ACL="public-read")
    for options in [{"ACL": "public-read-write"}, {"GrantRead": "id=other"}, {"AccessControlPolicy": {"Grants": []}}]:
        with fails(501, "NotImplemented"):
            s3.put_object_acl(Bucket=bucket, Key="k", **options)
