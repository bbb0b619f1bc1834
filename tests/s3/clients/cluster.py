"""A cluster of `henge up` on loopback, and helpers for its clients."""

import json
import os
import random
import shlex
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import boto3
import pytest
import requests
from botocore.config import Config
from botocore.exceptions import ClientError
from peers import Up

PEERS = 3
DOMAIN = "objects.test"
TIMEOUT_SECONDS = 120
KIB, MIB = 1 << 10, 1 << 20
# Enough for several chunks. Objects of up to 64 KiB have none.
CHUNKED_BYTES = MIB + 1234
# Just above the size at which boto3 and the AWS CLI switch to multipart uploads and ranged downloads.
MULTIPART_BYTES = 8 * MIB + 1234


class Cluster(Up):
    def __init__(self, program: Path, directory: Path, base_port: int, scheme: str) -> None:
        flags = ["--sync", "never", "--base-port", str(base_port), "--s3-domain", DOMAIN]
        if scheme == "https":
            flags.append("--tls")
        super().__init__(program, directory, PEERS, flags)
        assert all(peer["s3"] for peer in self.peers), self.log.read_text()

        self.program = program
        self.directory = directory
        self.base_port = base_port
        self.scheme = scheme
        self.endpoints = [f"{scheme}://{peer['s3']}" for peer in self.peers]
        self.variables = parse_variables((directory / "s3.env").read_text())
        # A client without an endpoint would go to Amazon.
        assert self.variables["AWS_ENDPOINT_URL"] == self.endpoints[0] == f"{scheme}://127.0.0.1:{base_port + 301}"
        self.access_key, self.secret_key = self.variables["AWS_ACCESS_KEY_ID"], self.variables["AWS_SECRET_ACCESS_KEY"]
        self.region, self.ca = self.variables["AWS_REGION"], self.variables.get("AWS_CA_BUNDLE")
        self.session = boto3.Session(self.access_key, self.secret_key, region_name=self.region)

    def stop(self) -> None:
        """Stops the peers, and fails if one has crashed."""
        super().stop()
        for log in self.directory.glob("*.log"):
            text = log.read_text()
            assert "panicked" not in text and " exited (" not in text, text

    def client(self, peer: int = 0, config: Config | None = None, **credentials: str) -> Any:
        return self.session.client("s3", endpoint_url=self.endpoints[peer], verify=self.ca, config=config, **credentials)

    def client_with_token(self, name: str, *options: str) -> Any:
        """A client with the credentials from `henge token create NAME --s3 OPTIONS...`."""
        created = self.henge("token", "create", name, "--s3", *options)
        return self.client(**{name.lower(): value for name, value in parse_variables(created).items()})

    def henge(self, *arguments: str | Path) -> str:
        """Runs a command as an admin."""
        credentials = ["--tls-ca", self.ca, "--token-file", self.directory / "admin.token"] if self.ca else []
        return run(self.program, *arguments, "--peer", self.peers[0]["address"], *credentials)

    def request(self, method: str, url: str, **options: Any) -> requests.Response:
        """Sends a request without signing it. A `url` that is only a path goes to the first peer."""
        url = self.endpoints[0] + url if url.startswith("/") else url
        assert url.startswith(f"{self.scheme}://127.0.0.1:")
        return requests.request(method, url, verify=self.ca or True, allow_redirects=False, timeout=TIMEOUT_SECONDS, **options)


def parse_variables(text: str) -> dict[str, str]:
    return dict(word.split("=", 1) for word in shlex.split(text))


def run(*command: str | Path, variables: dict[str, str] | None = None, succeeds: bool = True, stdin: str = "") -> str:
    """Returns the command's standard output, or its standard error if it is expected to fail."""
    environment = os.environ | (variables or {})
    result = subprocess.run(
        command, env=environment, input=stdin, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False
    )
    assert (result.returncode == 0) == succeeds, f"{command} exited with {result.returncode}:\n{result.stdout}{result.stderr}"
    return result.stdout if succeeds else result.stderr


@contextmanager
def fails(status: int, code: str | None = None) -> Iterator[None]:
    """Expects an S3 error. Responses without a body have no code."""
    with pytest.raises(ClientError) as caught:
        yield
    response = caught.value.response
    assert (response["ResponseMetadata"]["HTTPStatusCode"], response["Error"]["Code"]) == (status, code or str(status)), response


def data(size: int, seed: int = 0) -> bytes:
    return random.Random(f"{size} {seed}").randbytes(size)


def read(s3: Any, bucket: str, key: str, **options: Any) -> bytes:
    return s3.get_object(Bucket=bucket, Key=key, **options)["Body"].read()


def keys(s3: Any, bucket: str) -> list[str]:
    pages = s3.get_paginator("list_objects_v2").paginate(Bucket=bucket)
    return [entry["Key"] for page in pages for entry in page.get("Contents", [])]


def tags(s3: Any, bucket: str, key: str) -> dict[str, str]:
    return {tag["Key"]: tag["Value"] for tag in s3.get_object_tagging(Bucket=bucket, Key=key)["TagSet"]}


def publish(s3: Any, bucket: str) -> None:
    """Lets anyone read and list all objects."""
    resources = [f"arn:aws:s3:::{bucket}", f"arn:aws:s3:::{bucket}/*"]
    statement = {"Effect": "Allow", "Principal": "*", "Action": ["s3:GetObject", "s3:ListBucket"], "Resource": resources}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))


def overdue_rule(prefix: str) -> str:
    """Input for `mc ilm rule import`, which unlike `add` takes a date in the past."""
    rule = {"Status": "Enabled", "Filter": {"Prefix": prefix}, "Expiration": {"Date": "2020-01-01T00:00:00Z"}}
    return json.dumps({"Rules": [rule]})


def read_tree(directory: Path) -> dict[str, bytes]:
    return {str(path.relative_to(directory)): path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def read_bucket(s3: Any, bucket: str) -> dict[str, bytes]:
    return {key: read(s3, bucket, key) for key in keys(s3, bucket)}
