"""Buckets in the host name or in the path, directly and through docs/deploy/nginx.conf."""

import socket
import subprocess
import time
from pathlib import Path
from typing import Any

import pytest
import requests
from botocore.config import Config
from cluster import (
    CHUNKED_BYTES,
    DOMAIN,
    TIMEOUT_SECONDS,
    Cluster,
    data,
    fails,
    keys,
    read,
    read_bucket,
    run,
)

HERE = Path(__file__).parent
plaintext_only = pytest.mark.parametrize("cluster", ["http"], indirect=True)


@pytest.fixture(autouse=True)
def loopback_names(monkeypatch):
    """Resolves every name to this machine, without DNS."""
    resolve = socket.getaddrinfo
    monkeypatch.setattr(socket, "getaddrinfo", lambda _, *arguments, **options: resolve("127.0.0.1", *arguments, **options))


@pytest.fixture
def nginx(cluster, tmp_path):
    """The port of the recipe's server for S3."""
    port = cluster.base_port + 51
    recipe = (HERE.parents[2] / "docs/deploy/nginx.conf").read_text()
    recipe = recipe.replace(":8080;", f":{port - 1};").replace(":8081;", f":{port};")
    for upstream, peer in enumerate(cluster.peers, 7701):
        recipe = recipe.replace(f"127.0.0.1:{upstream}", peer["s3"])
    paths = "".join(f"{kind}_temp_path {kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    (tmp_path / "nginx.conf").write_text(f"events {{}} http {{ access_log off; {paths}\n{recipe} }}")

    settings = "daemon off; master_process off; pid pid; error_log error.log;"
    command = ["setpriv", "--pdeathsig", "KILL", "nginx", "-p", tmp_path, "-c", "nginx.conf", "-g", settings]
    with subprocess.Popen(command) as process:
        try:
            # It writes the file once it listens.
            deadline = time.monotonic() + TIMEOUT_SECONDS
            while not (tmp_path / "pid").exists():
                assert process.poll() is None and time.monotonic() < deadline
                time.sleep(0.02)
            yield port
        finally:
            process.kill()


def endpoint(cluster: Cluster, host: str) -> str:
    return cluster.endpoints[0].replace("127.0.0.1", host)


def connect(cluster: Cluster, url: str, style: str, **options: str) -> Any:
    config = Config(s3={"addressing_style": style}, **options)
    return cluster.session.client("s3", endpoint_url=url, verify=cluster.ca, config=config)


def upload_in_parts(s3: Any, bucket: str, key: str) -> str:
    """Returns the object's location."""
    upload = {"Bucket": bucket, "Key": key, "UploadId": s3.create_multipart_upload(Bucket=bucket, Key=key)["UploadId"]}
    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"part")["ETag"]}
    return s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})["Location"]


def test_the_javascript_sdk_leaves_other_buckets_alone(cluster, s3, bucket):
    variables = cluster.variables | {"AWS_ENDPOINT_URL": endpoint(cluster, "s3.localhost" if cluster.ca else "localhost")}
    variables |= {"NODE_EXTRA_CA_CERTS": cluster.ca} if cluster.ca else {}
    run("node", HERE / "sdk.mjs", f"{bucket}-shop", bucket, variables=variables)
    assert keys(s3, bucket) == []
    assert read_bucket(s3, f"{bucket}-shop") == {f"{bucket}/today": b"sales"}


def test_a_bucket_is_a_virtual_host(cluster, s3, bucket_name):
    hosted = connect(cluster, endpoint(cluster, DOMAIN), "virtual")
    with fails(404, "NoSuchBucket"):
        keys(hosted, bucket_name)
    hosted.create_bucket(Bucket=bucket_name)
    assert bucket_name in [entry["Name"] for entry in hosted.list_buckets()["Buckets"]]

    objects = {name: name.encode() for name in ("/", "/rooted", "a b+ü", "dir/", f"{bucket_name}/k")}
    for name, body in objects.items():
        hosted.put_object(Bucket=bucket_name, Key=name, Body=body)
    assert read_bucket(s3, bucket_name) == read_bucket(hosted, bucket_name) == objects

    hosted.delete_objects(Bucket=bucket_name, Delete={"Objects": [{"Key": name} for name in objects]})
    hosted.delete_bucket(Bucket=bucket_name)
    with fails(404):
        hosted.head_bucket(Bucket=bucket_name)


@pytest.mark.parametrize("version", ["s3", "s3v4"])
def test_a_presigned_url_is_bound_to_its_virtual_host(cluster, s3, bucket, version):
    s3.create_bucket(Bucket=f"{bucket}-other")
    s3.put_object(Bucket=bucket, Key="a b", Body=b"value")
    signer = connect(cluster, endpoint(cluster, DOMAIN), "virtual", signature_version=version)
    url = signer.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "a b"})

    options = {"verify": cluster.ca or True, "timeout": TIMEOUT_SECONDS}
    assert requests.get(url, **options).content == b"value"
    assert "SignatureDoesNotMatch" in requests.get(url.replace(f"//{bucket}.", f"//{bucket}-other."), **options).text


@plaintext_only
def test_other_hosts_are_path_style(cluster, s3, bucket):
    s3.put_object(Bucket=bucket, Key="k", Body=b"value")
    s3.create_bucket(Bucket=DOMAIN.split(".")[0])
    for host in "localhost", DOMAIN, f"{bucket}.elsewhere.test":
        client = connect(cluster, endpoint(cluster, host), "path")
        assert read_bucket(client, bucket) == {"k": b"value"}
        assert bucket in [entry["Name"] for entry in client.list_buckets()["Buckets"]]


@plaintext_only
def test_a_bucket_under_an_unknown_subdomain_is_refused(cluster, s3, bucket):
    with fails(404, "NoSuchBucket"):
        connect(cluster, endpoint(cluster, "storage.localhost"), "virtual").put_object(Bucket=bucket, Key=f"{bucket}/k")
    assert keys(s3, bucket) == []


@plaintext_only
def test_a_subdomain_is_the_bucket_even_if_that_is_missing(cluster, s3, bucket):
    s3.put_object(Bucket=bucket, Key="today", Body=b"kept")
    hosted = connect(cluster, endpoint(cluster, DOMAIN), "virtual")
    for request in hosted.put_object, hosted.get_object, hosted.delete_object:
        with pytest.raises(hosted.exceptions.NoSuchBucket, match="--s3-domain"):
            request(Bucket="missing", Key=f"{bucket}/today")
    assert read_bucket(s3, bucket) == {"today": b"kept"}


def test_the_location_of_an_upload_is_its_url(cluster, s3, bucket):
    hosted = connect(cluster, endpoint(cluster, DOMAIN), "virtual")
    assert upload_in_parts(s3, bucket, "a/b c") == f"{cluster.endpoints[0]}/{bucket}/a/b%20c"
    assert upload_in_parts(hosted, bucket, "a/b c") == endpoint(cluster, f"{bucket}.{DOMAIN}") + "/a/b%20c"


@plaintext_only
def test_signatures_survive_nginx(cluster, s3, bucket, nginx):
    attributes = {"Metadata": {"a_b": "1", "a.b": "2"}, "ContentDisposition": "x" * 6_000}
    for style, root in ("path", f"{DOMAIN}:{nginx}/{bucket}"), ("virtual", f"{bucket}.{DOMAIN}:{nginx}"):
        proxied = connect(cluster, f"http://{DOMAIN}:{nginx}", style)
        for key, body in (f"{style}/empty", b""), (f"{style}//a/../b +%2F", data(CHUNKED_BYTES)):
            proxied.put_object(Bucket=bucket, Key=key, Body=body, IfNoneMatch="*", **attributes)
            with fails(412, "PreconditionFailed"):
                proxied.put_object(Bucket=bucket, Key=key, Body=b"refused", IfNoneMatch="*")
            assert read(s3, bucket, key) == read(proxied, bucket, key) == body
            assert proxied.head_object(Bucket=bucket, Key=key)["Metadata"] == attributes["Metadata"]
        assert upload_in_parts(proxied, bucket, "k") == f"http://{root}/k"
