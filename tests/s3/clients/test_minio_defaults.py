"""What applications that were written for MinIO rely on. test_application.py checks CORS in a browser."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import requests
from botocore.config import Config
from cluster import Cluster, fails, read_bucket

FROM_PAGE = {"Origin": "https://app.example"}


def shared(response: requests.Response) -> tuple[int, bool]:
    """The status, and whether a page of another origin may read the response."""
    assert "Access-Control-Allow-Credentials" not in response.headers
    return response.status_code, "Access-Control-Allow-Origin" in response.headers


def preflight(cluster: Cluster, method: str, url: str) -> tuple[int, bool]:
    return shared(cluster.request("OPTIONS", url, headers=FROM_PAGE | {"Access-Control-Request-Method": method}))


def test_every_kind_of_put_discards_the_acl_public_read(cluster: Cluster, s3: Any, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="put", Body=b"value", ACL="public-read")
    s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/put", ACL="public-read")

    upload = {"Bucket": bucket, "Key": "parts"}
    upload["UploadId"] = s3.create_multipart_upload(**upload, ACL="public-read")["UploadId"]
    etag = s3.upload_part(**upload, PartNumber=1, Body=b"value")["ETag"]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})

    form = s3.generate_presigned_post(bucket, "form", {"acl": "public-read"}, [{"acl": "public-read"}])
    assert cluster.request("POST", form["url"], data=form["fields"], files={"file": b"value"}).ok
    url = s3.generate_presigned_url("put_object", {"Bucket": bucket, "Key": "presigned", "ACL": "public-read"})
    assert cluster.request("PUT", url, data=b"value").ok

    names = ["put", "copy", "parts", "form", "presigned"]
    assert read_bucket(s3, bucket) == dict.fromkeys(names, b"value")
    for name in names:
        assert cluster.request("GET", f"/{bucket}/{name}").status_code == 403
        assert [grant["Permission"] for grant in s3.get_object_acl(Bucket=bucket, Key=name)["Grants"]] == ["FULL_CONTROL"]


@pytest.mark.parametrize("version", ["s3", "s3v4"])
def test_without_cors_rules_only_verified_replies_are_shared(cluster: Cluster, s3: Any, bucket: str, version: str) -> None:
    signer = cluster.client(1, Config(signature_version=version))
    s3.put_object(Bucket=bucket, Key="here")

    def sign(key: str, bucket: str = bucket, seconds: int = 3600) -> str:
        return signer.generate_presigned_url("get_object", {"Bucket": bucket, "Key": key}, seconds)

    for url, expected in [
        (sign("here"), (200, True)),
        (sign("missing"), (404, True)),
        (sign("here", bucket="no-such-bucket"), (404, True)),
        (sign("here", seconds=0), (403, True)),
        (sign("other").replace("/other", "/here"), (403, False)),
    ]:
        assert preflight(cluster, "GET", url) == (200, True)
        assert shared(cluster.request("GET", url, headers=FROM_PAGE)) == expected, url
        assert cluster.request("GET", url).headers["Vary"] == "Origin"
    for method, target in [("PUT", "/here"), ("PUT", ""), ("POST", "?delete")]:
        assert preflight(cluster, method, f"/{bucket}{target}") == (403, False)

    form = signer.generate_presigned_post(bucket, "form")
    assert preflight(cluster, "POST", form["url"]) == (200, True)
    for changes, expected in [({}, (204, True)), ({"key": "other"}, (403, True)), ({"policy": "e30="}, (403, False))]:
        response = cluster.request("POST", form["url"], data=form["fields"] | changes, files={"file": b"x"}, headers=FROM_PAGE)
        assert shared(response) == expected, changes

    rule = {"AllowedOrigins": ["https://other.example"], "AllowedMethods": ["GET"]}
    s3.put_bucket_cors(Bucket=bucket, CORSConfiguration={"CORSRules": [rule]})
    assert preflight(cluster, "GET", sign("here")) == preflight(cluster, "POST", form["url"]) == (403, False)
    assert shared(cluster.request("GET", sign("here"), headers=FROM_PAGE)) == (200, False)


def test_a_policy_publishes_single_objects(cluster: Cluster, mc: Callable[..., str], s3: Any, bucket: str, tmp_path: Path) -> None:
    names = ["a", "a.txt", "a.txt.bak", "a.txt/b", "img/a"]
    for name in names:
        s3.put_object(Bucket=bucket, Key=name)

    def public_names() -> list[str]:
        return [name for name in names if cluster.request("GET", f"/{bucket}/{name}").ok]

    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{bucket}/a.txt"}
    policy = {"Version": "2012-10-17", "Statement": [statement]}
    (tmp_path / "policy.json").write_text(json.dumps(policy))
    mc("anonymous", "set-json", tmp_path / "policy.json", f"second/{bucket}")
    assert json.loads(s3.get_bucket_policy(Bucket=bucket)["Policy"]) == policy
    assert public_names() == ["a.txt"]
    assert cluster.request("GET", f"/{bucket}?prefix=a.txt").status_code == 403

    copier = cluster.client_with_token(bucket, "--rights", "write", "--prefix", f"{bucket}/copy")
    copier.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/a.txt")
    with fails(403, "AccessDenied"):
        copier.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/a.txt.bak")

    mc("anonymous", "set", "download", f"third/{bucket}/img/")
    assert public_names() == ["a.txt", "img/a"]


def test_the_refusal_of_anonymous_writes_names_the_policy_that_works(mc: Callable[..., str], s3: Any, bucket: str) -> None:
    for policy, folder in [("public", ""), ("public", "/img/"), ("upload", "")]:
        assert "mc anonymous set download" in mc("anonymous", "set", policy, f"henge/{bucket}{folder}", succeeds=False)
    with fails(404, "NoSuchBucketPolicy"):
        s3.get_bucket_policy(Bucket=bucket)
