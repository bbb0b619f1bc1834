"""Stories for boto3. An object's contents follow from its key and its size, so its state is its size."""

import os
import random
from collections.abc import Hashable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import boto3
import botocore.exceptions
from botocore.config import Config
from botocore.exceptions import ClientError, HTTPClientError, IncompleteReadError
from peers import Cluster, Peer, wait_until
from stories import Story, StoryLoad, Unanswered, Write

BUCKET = "upgrade"
TRANSIENT_STATUSES = (500, 503)
SMALL_BYTES = 1000
# Objects above 64 KiB are stored in chunks of 511 KiB.
ONE_CHUNK_BYTES = 70 << 10
TWO_CHUNKS_BYTES = 520 << 10
# The minimum for every part but the last.
FULL_PART_BYTES = 5 << 20


def s3_load(cluster: Cluster, old: Path) -> StoryLoad:
    [token] = cluster.run("token", "create", BUCKET, "--rights", "write", "--s3", program=old)
    clients = create_clients(cluster, token["secret_access_key"])
    for peer in cluster.members:
        wait_until(f"the bucket at {peer.name}", partial(create_bucket, clients[peer]))

    delete = Write(lambda client, key: client.delete_object(Bucket=BUCKET, Key=key), None)
    stories = [
        Story("small", read, [put(SMALL_BYTES), put(SMALL_BYTES + 1), delete]),
        Story("chunked", read, [put(TWO_CHUNKS_BYTES), put(ONE_CHUNK_BYTES), delete]),
        Story("one-part", read, [*Multipart([ONE_CHUNK_BYTES]).writes(), delete]),
        Story("two-parts", read, [*Multipart([FULL_PART_BYTES, SMALL_BYTES]).writes(), delete], period=16),
    ]
    return StoryLoad("s3", cluster, partial(connect, clients), stories)


def create_clients(cluster: Cluster, secret: str) -> dict[Peer, Any]:
    # Hide the user's profiles and credentials, and turn metadata lookups off.
    for name in list(os.environ):
        if name.startswith("AWS_"):
            del os.environ[name]
    os.environ.update(AWS_CONFIG_FILE=os.devnull, AWS_SHARED_CREDENTIALS_FILE=os.devnull, AWS_EC2_METADATA_DISABLED="true")

    # A retry would hide an attempt with an unknown outcome from the ledger.
    config = Config(retries={"total_max_attempts": 1}, proxies={})
    session = boto3.Session(BUCKET, secret, region_name="us-east-1")
    return {peer: session.client("s3", endpoint_url=f"http://{peer.frontend('s3')}", config=config) for peer in cluster.started}


def status_of(error: ClientError) -> int:
    return error.response["ResponseMetadata"]["HTTPStatusCode"]


def create_bucket(client: Any) -> bool:
    try:
        client.create_bucket(Bucket=BUCKET)
    except client.exceptions.BucketAlreadyOwnedByYou:
        return True
    except ClientError as error:
        # The token may not have reached this peer yet.
        if status_of(error) in (403, *TRANSIENT_STATUSES):
            return False
        raise
    return True


@contextmanager
def connect(clients: dict[Peer, Any], peer: Peer) -> Iterator[Any]:
    try:
        yield clients[peer]
    except (botocore.exceptions.ConnectionError, HTTPClientError, IncompleteReadError) as error:
        raise Unanswered(error) from error
    except ClientError as error:
        if status_of(error) in TRANSIENT_STATUSES:
            raise Unanswered(error) from error
        raise


def contents(key: str, size: int) -> bytes:
    return random.Random(f"{key} {size}").randbytes(size)


def read(client: Any, key: str) -> Hashable:
    try:
        response = client.get_object(Bucket=BUCKET, Key=key)
    except client.exceptions.NoSuchKey:
        return None

    body = response["Body"].read()
    if body != contents(key, len(body)) or response["Metadata"] != {"key": key}:
        return f"corrupt, with {len(body)} bytes and the metadata {response['Metadata']}"
    return len(body)


def put(size: int) -> Write:
    return Write(
        lambda client, key: client.put_object(Bucket=BUCKET, Key=key, Body=contents(key, size), Metadata={"key": key}), size
    )


class Multipart:
    """Uploads in which each request is a write of its own, so that they span peers and restarts."""

    def __init__(self, part_sizes: list[int]) -> None:
        self.part_sizes = part_sizes
        self.size = sum(part_sizes)
        self.upload_ids: dict[str, str] = {}
        self.parts: dict[str, list[dict[str, Any]]] = {}

    def writes(self) -> list[Write]:
        uploads = [Write(self.upload_part, None) for _ in self.part_sizes]
        return [Write(self.create, None), *uploads, Write(self.complete, self.size)]

    def create(self, client: Any, key: str) -> None:
        self.upload_ids[key] = client.create_multipart_upload(Bucket=BUCKET, Key=key, Metadata={"key": key})["UploadId"]
        self.parts[key] = []

    def upload_part(self, client: Any, key: str) -> None:
        index = len(self.parts[key])
        start = sum(self.part_sizes[:index])
        body = contents(key, self.size)[start : start + self.part_sizes[index]]

        response = client.upload_part(Bucket=BUCKET, Key=key, UploadId=self.upload_ids[key], PartNumber=index + 1, Body=body)
        self.parts[key].append({"PartNumber": index + 1, "ETag": response["ETag"]})

    def complete(self, client: Any, key: str) -> None:
        parts = {"Parts": self.parts[key]}
        client.complete_multipart_upload(Bucket=BUCKET, Key=key, UploadId=self.upload_ids[key], MultipartUpload=parts)
