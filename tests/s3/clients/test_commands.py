"""The AWS CLI, MinIO's client, rclone and restic. boto3 checks what they stored."""

import json
import os
import shlex
from functools import partial

import pytest
from cluster import (
    MULTIPART_BYTES,
    data,
    fails,
    keys,
    overdue_rule,
    read,
    read_bucket,
    read_tree,
    run,
    tags,
)
from peers import wait_until


@pytest.fixture
def aws(cluster):
    """Configured by `s3.env` alone."""
    return partial(run, "aws", "s3", variables=cluster.variables)


@pytest.fixture
def rclone(cluster):
    """Has the remote `henge:`."""
    remote = {"TYPE": "s3", "PROVIDER": "Other", "ENDPOINT": cluster.endpoints[1]}
    remote |= {"ACCESS_KEY_ID": cluster.access_key, "SECRET_ACCESS_KEY": cluster.secret_key}
    variables = {f"RCLONE_CONFIG_HENGE_{name}": value for name, value in remote.items()}
    return partial(run, "rclone", *(["--ca-cert", cluster.ca] if cluster.ca else []), variables=variables)


@pytest.fixture
def restic(cluster, bucket_name):
    variables = {"RESTIC_REPOSITORY": f"s3:{cluster.endpoints[2]}/{bucket_name}", "RESTIC_PASSWORD": "password"}
    return partial(run, "restic", *(["--cacert", cluster.ca] if cluster.ca else []), variables=cluster.variables | variables)


def test_aws_cli_syncs_a_tree(aws, s3, bucket_name, tree, tmp_path):
    url = f"s3://{bucket_name}"
    aws("mb", url)
    aws("sync", tree, url)
    assert read_bucket(s3, bucket_name) == read_tree(tree)
    assert [line.split()[-1] for line in aws("ls", f"{url}/sub/").splitlines()] == ["日本語/", "big"]

    (tree / "empty").unlink()
    (tree / "plain.txt").write_bytes(b"changed")
    changes = aws("sync", "--delete", "--no-progress", tree, url).splitlines()
    assert sorted((line.split()[0], line.split()[-1]) for line in changes) == [
        ("delete:", f"{url}/empty"),
        ("upload:", f"{url}/plain.txt"),
    ]
    aws("sync", url, tmp_path / "down")
    assert read_tree(tmp_path / "down") == read_tree(tree)
    assert aws("sync", "--exact-timestamps", url, tmp_path / "down") == ""

    aws("rm", "--recursive", url)
    aws("rb", url)
    with fails(404):
        s3.head_bucket(Bucket=bucket_name)


def test_aws_cli_copies_a_file_in_parts(aws, s3, bucket, tmp_path):
    (tmp_path / "up").write_bytes(data(MULTIPART_BYTES))
    aws("cp", tmp_path / "up", f"s3://{bucket}/original", "--metadata", "color=blue")
    aws("cp", f"s3://{bucket}/original", f"s3://{bucket}/copy")
    original, copy = (s3.head_object(Bucket=bucket, Key=key) for key in ("original", "copy"))
    assert original["Metadata"] == {"color": "blue"}
    assert original["ETag"] == copy["ETag"] and copy["ETag"].endswith('-2"')
    aws("cp", f"s3://{bucket}/copy", tmp_path / "down")
    run("cmp", tmp_path / "up", tmp_path / "down")


def test_mc_mirrors_a_tree_with_its_attributes(mc, s3, bucket, tree, tmp_path):
    (tree / "plain.txt").chmod(0o751)
    mc("mirror", "--preserve", tree, f"henge/{bucket}")
    assert read_bucket(s3, bucket) == read_tree(tree)

    mc("mirror", "--preserve", f"henge/{bucket}", tmp_path / "down")
    assert read_tree(tmp_path / "down") == read_tree(tree)
    restored = (tmp_path / "down/plain.txt").stat()
    assert (restored.st_mode & 0o777, restored.st_mtime) == (0o751, (tree / "plain.txt").stat().st_mtime)


def test_mc_tags_objects(mc, s3, bucket, tree):
    mc("cp", "--tags", "state=draft&owner=ada", tree / "plain.txt", f"henge/{bucket}/a")
    mc("cp", f"second/{bucket}/a", f"second/{bucket}/copy")
    assert tags(s3, bucket, "copy") == {"state": "draft", "owner": "ada"}

    mc("tag", "set", f"second/{bucket}/a", "state=final&empty=")
    assert json.loads(mc("tag", "list", "--json", f"third/{bucket}/a"))["tagset"] == {"state": "final", "empty": ""}
    mc("tag", "remove", f"third/{bucket}/a")
    assert tags(s3, bucket, "a") == {}


def test_mc_manages_lifecycle_rules(mc, s3, bucket):
    for name in ["logs/a", "tmp/a"]:
        s3.put_object(Bucket=bucket, Key=name)
    mc("ilm", "rule", "add", "--expire-days", "365", f"henge/{bucket}")
    mc("ilm", "rule", "add", "--expire-days", "7", "--prefix", "logs/", f"second/{bucket}")
    mc("ilm", "rule", "add", "--expire-days", "1", "--prefix", "a/", "--tags", "a=1&b=2", "--size-gt", "1KiB", f"third/{bucket}")
    rules = json.loads(mc("ilm", "rule", "export", f"henge/{bucket}"))["Rules"]
    assert [rule["Expiration"]["Days"] for rule in rules] == [365, 7, 1]
    assert rules[1]["ID"] in mc("stat", f"third/{bucket}/logs/a")
    assert "logs/" in mc("ilm", "rule", "ls", f"second/{bucket}")
    assert "not supported" in mc("ilm", "rule", "add", "--noncurrent-expire-days", "1", f"henge/{bucket}", succeeds=False)

    mc("ilm", "rule", "import", f"third/{bucket}", stdin=overdue_rule("tmp/"))
    wait_until("tmp/ to expire", lambda: keys(s3, bucket) == ["logs/a"])
    mc("ilm", "rule", "rm", "--all", "--force", f"second/{bucket}")
    with fails(404, "NoSuchLifecycleConfiguration"):
        s3.get_bucket_lifecycle_configuration(Bucket=bucket)


def test_mc_publishes_folders(cluster, mc, s3, bucket):
    for name in ["public/a", "static/a", "secret/a"]:
        s3.put_object(Bucket=bucket, Key=name)
    mc("anonymous", "set", "download", f"second/{bucket}/public/")
    mc("anonymous", "set", "download", f"third/{bucket}/static/")
    assert "download" in mc("anonymous", "get", f"henge/{bucket}/public/")

    for target in ["/public/a", "/static/a", "?prefix=public/", "?list-type=2&prefix=static/"]:
        response = cluster.request("GET", f"/{bucket}{target}")
        assert response.status_code == 200 and "secret" not in response.text, target
    for target in ["/secret/a", "", "?prefix=", "?prefix=s", "?prefix=secret/", "?uploads&prefix=public/"]:
        assert cluster.request("GET", f"/{bucket}{target}").status_code == 403, target


def test_mc_shares_an_upload_form(cluster, mc, s3, bucket):
    shared = json.loads(mc("share", "upload", "--json", f"second/{bucket}/inbox"))
    _curl, url, *options = shlex.split(shared["share"])
    fields = dict(option.split("=", 1) for option in options[1::2])
    del fields["file"]
    assert cluster.request("POST", url, data=fields, files={"file": b"shared"}).status_code == 204
    assert read(s3, bucket, "inbox") == b"shared"


def test_mc_finds_the_cluster_ready_beside_a_bucket_named_minio(mc, s3):
    s3.create_bucket(Bucket="minio")
    s3.put_object(Bucket="minio", Key="health/cluster", Body=b"object")
    for arguments in [["henge"], ["second", "--cluster-read"], ["third", "--maintenance"]]:
        assert "is ready" in mc("ready", *arguments)
    assert read(s3, "minio", "health/cluster") == b"object"


def test_rclone_syncs_and_checks_a_tree(rclone, s3, bucket_name, tree, tmp_path):
    remote = f"henge:{bucket_name}"
    rclone("sync", tree, remote)
    assert read_bucket(s3, bucket_name) == read_tree(tree)
    rclone("check", tree, remote)

    # The size stays, so only the MD5 in the ETag reveals the change.
    (tree / "plain.txt").write_bytes(b"PLAIN")
    assert "1 differences found" in rclone("check", tree, remote, succeeds=False)

    (tree / "empty").unlink()
    # rclone updates a time by copying the object onto itself.
    os.utime(tree / "sub/big", (1_000_000_000, 1_000_000_000))
    rclone("sync", tree, remote)
    rclone("sync", remote, tmp_path / "down")
    assert read_tree(tmp_path / "down") == read_tree(tree)
    assert (tmp_path / "down/sub/big").stat().st_mtime == 1_000_000_000

    rclone("purge", remote)
    with fails(404):
        s3.head_bucket(Bucket=bucket_name)


def test_restic_backs_up_and_restores_a_tree(restic, s3, bucket_name, tree, tmp_path):
    restic("init")
    summary = json.loads(restic("backup", "--json", tree).splitlines()[-1])
    assert summary["files_new"] == len(read_tree(tree))
    assert "no errors were found" in restic("check", "--read-data")
    restic("restore", "latest", "--target", tmp_path / "restored")
    assert read_tree(tmp_path / "restored" / tree.relative_to("/")) == read_tree(tree)
    # Its locks are gone.
    assert {key.split("/")[0] for key in keys(s3, bucket_name)} == {"config", "data", "index", "keys", "snapshots"}
