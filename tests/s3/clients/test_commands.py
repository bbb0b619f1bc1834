"""The AWS CLI, MinIO's client, rclone and restic. boto3 checks what they stored."""

import json
import os
from functools import partial

import pytest
from cluster import MULTIPART_BYTES, data, fails, keys, read_bucket, read_tree, run


@pytest.fixture
def aws(cluster):
    """Configured by `s3.env` alone."""
    return partial(run, "aws", "s3", variables=cluster.variables)


@pytest.fixture
def mc(cluster):
    """Has the alias `henge`."""
    variables = {"MC_UPDATE": "off", "MINIO_UPDATE": "off"} | ({"SSL_CERT_FILE": cluster.ca} if cluster.ca else {})
    command = partial(run, "mcli", variables=variables)
    command("alias", "set", "henge", cluster.endpoints[0], cluster.access_key, cluster.secret_key)
    return command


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
