"""boto3: objects, with their metadata, ranges, conditions and checksums."""

import base64
import hashlib
import zlib
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import pytest
from botocore.config import Config
from botocore.exceptions import ClientError
from cluster import (
    CHUNKED_BYTES,
    KIB,
    MIB,
    MULTIPART_BYTES,
    PEERS,
    data,
    fails,
    keys,
    read,
)

ATTRIBUTES = {
    "CacheControl": "max-age=60",
    "ContentDisposition": 'attachment; filename="a b.txt"',
    "ContentEncoding": "identity",
    "ContentLanguage": "de",
    "ContentType": "text/x-test; charset=utf-8",
    "Metadata": {"color": "blue", "two-words": "a b, c"},
}
OTHER_ETAG = '"' + "0" * 32 + '"'
both_sizes = pytest.mark.parametrize("size", [1000, CHUNKED_BYTES], ids=["inline", "chunked"])


def etag(body: bytes) -> str:
    return f'"{hashlib.md5(body).hexdigest()}"'


def multipart_etag(*parts: bytes) -> str:
    return f'"{hashlib.md5(b"".join(hashlib.md5(part).digest() for part in parts)).hexdigest()}-{len(parts)}"'


def attributes(response: dict) -> dict:
    return {name: response.get(name) for name in ATTRIBUTES}


def crc(body: bytes, reflected_polynomial: int, size: int) -> bytes:
    ones = value = (1 << 8 * size) - 1
    for byte in body:
        value ^= byte
        for _ in range(8):
            value = value >> 1 ^ (reflected_polynomial if value & 1 else 0)
    return (value ^ ones).to_bytes(size)


DIGESTS = {
    "CRC32": lambda body: zlib.crc32(body).to_bytes(4),
    "CRC32C": lambda body: crc(body, 0x82F63B78, 4),
    "CRC64NVME": lambda body: crc(body, 0x9A6C9329AC4BC9B5, 8),
    "SHA1": lambda body: hashlib.sha1(body).digest(),
    "SHA256": lambda body: hashlib.sha256(body).digest(),
}


def checksum(algorithm: str, body: bytes) -> str:
    return base64.b64encode(DIGESTS[algorithm](body)).decode()


@pytest.mark.parametrize("size", [0, 1, 64 * KIB, 64 * KIB + 1, CHUNKED_BYTES])
def test_an_object_is_read_at_other_peers_with_its_metadata(clients, bucket, size):
    body = data(size)
    assert clients[0].put_object(Bucket=bucket, Key="a/b", Body=body, **ATTRIBUTES)["ETag"] == etag(body)
    got, head = clients[1].get_object(Bucket=bucket, Key="a/b"), clients[2].head_object(Bucket=bucket, Key="a/b")
    assert got["Body"].read() == body
    for response in got, head:
        assert (response["ETag"], response["ContentLength"], attributes(response)) == (etag(body), size, ATTRIBUTES)
    assert got["LastModified"] == head["LastModified"]


def test_an_overwrite_replaces_the_metadata_and_a_delete_is_idempotent(clients, s3, bucket):
    s3.put_object(Bucket=bucket, Key="k", Body=data(CHUNKED_BYTES), **ATTRIBUTES)
    clients[1].put_object(Bucket=bucket, Key="k", Body=b"new")
    got = s3.get_object(Bucket=bucket, Key="k")
    assert (got["Body"].read(), got["Metadata"]) == (b"new", {})
    # The `aws-chunked` of an upload over TLS is not the object's encoding.
    assert "ContentEncoding" not in got
    for client in clients:
        assert client.delete_object(Bucket=bucket, Key="k")["ResponseMetadata"]["HTTPStatusCode"] == 204
    with fails(404, "NoSuchKey"):
        read(s3, bucket, "k")
    with fails(404):
        s3.head_object(Bucket=bucket, Key="k")


@both_sizes
def test_ranges(s3, bucket, size):
    body = data(size)
    s3.put_object(Bucket=bucket, Key="k", Body=body)
    end = size - 1
    for text, first, last in [("0-0", 0, 0), (f"7-{end - 7}", 7, end - 7), ("900-", 900, end), ("-10", size - 10, end)]:
        got = s3.get_object(Bucket=bucket, Key="k", Range=f"bytes={text}")
        assert (got["ResponseMetadata"]["HTTPStatusCode"], got["ContentRange"]) == (206, f"bytes {first}-{last}/{size}")
        assert got["Body"].read() == body[first : last + 1]
    assert read(s3, bucket, "k", Range=f"bytes={end}-{2 * size}") == body[end:]
    with fails(416, "InvalidRange"):
        read(s3, bucket, "k", Range=f"bytes={size}-")


def test_conditional_reads(s3, bucket):
    tag = s3.put_object(Bucket=bucket, Key="k", Body=b"value")["ETag"]
    modified = s3.head_object(Bucket=bucket, Key="k")["LastModified"]
    earlier = modified - timedelta(seconds=1)
    for condition in {"IfMatch": tag}, {"IfNoneMatch": OTHER_ETAG}, {"IfModifiedSince": earlier}, {"IfUnmodifiedSince": modified}:
        assert read(s3, bucket, "k", **condition) == b"value"
    for condition in {"IfMatch": OTHER_ETAG}, {"IfUnmodifiedSince": earlier}:
        with fails(412, "PreconditionFailed"):
            read(s3, bucket, "k", **condition)
    for condition in {"IfNoneMatch": tag}, {"IfModifiedSince": modified}:
        with fails(304):
            read(s3, bucket, "k", **condition)


@both_sizes
def test_conditional_writes(clients, s3, bucket, size):
    first, second = data(size, 1), data(size, 2)
    with fails(404, "NoSuchKey"):
        s3.put_object(Bucket=bucket, Key="k", Body=first, IfMatch=OTHER_ETAG)
    s3.put_object(Bucket=bucket, Key="k", Body=first, IfNoneMatch="*")
    for condition in {"IfNoneMatch": "*"}, {"IfMatch": OTHER_ETAG}:
        with fails(412, "PreconditionFailed"):
            clients[1].put_object(Bucket=bucket, Key="k", Body=second, **condition)
    assert read(s3, bucket, "k") == first
    clients[2].put_object(Bucket=bucket, Key="k", Body=second, IfMatch=etag(first))
    with fails(412, "PreconditionFailed"):
        s3.delete_object(Bucket=bucket, Key="k", IfMatch=etag(first))
    assert read(s3, bucket, "k") == second
    s3.delete_object(Bucket=bucket, Key="k", IfMatch=etag(second))
    assert keys(s3, bucket) == []


def test_racing_conditional_writes_have_one_winner(clients, s3, bucket):
    def write(body: bytes, peer: int, condition: dict) -> bytes | None:
        try:
            clients[peer].put_object(Bucket=bucket, Key="lock", Body=body, **condition)
        except ClientError as error:
            if error.response["Error"]["Code"] not in ("PreconditionFailed", "ConditionalRequestConflict"):
                raise
            return None
        return body

    condition = {"IfNoneMatch": "*"}
    with ThreadPoolExecutor(6) as pool:
        for race in range(3):
            writes = [pool.submit(write, f"{race} {writer}".encode(), writer % PEERS, condition) for writer in range(6)]
            winners = [write.result() for write in writes if write.result()]
            assert winners == [read(s3, bucket, "lock")]
            condition = {"IfMatch": etag(winners[0])}


@both_sizes
def test_copy(s3, bucket, size):
    body, source = data(size), {"Bucket": bucket, "Key": "a b+ü?&%41"}
    other = f"{bucket}-copies"
    s3.create_bucket(Bucket=other)
    s3.put_object(**source, Body=body, **ATTRIBUTES)
    with fails(412, "PreconditionFailed"):
        s3.copy_object(Bucket=other, Key="k", CopySource=source, CopySourceIfMatch=OTHER_ETAG)
    copied = s3.copy_object(Bucket=other, Key="k", CopySource=source, CopySourceIfMatch=etag(body))
    assert copied["CopyObjectResult"]["ETag"] == etag(body)

    with fails(400, "InvalidRequest"):
        s3.copy_object(**source, CopySource=source)
    s3.copy_object(**source, CopySource=source, MetadataDirective="REPLACE", Metadata={"new": "1"})
    got = s3.get_object(**source)
    assert (got["Body"].read(), got["Metadata"]) == (body, {"new": "1"})

    s3.delete_object(**source)
    got = s3.get_object(Bucket=other, Key="k")
    assert (got["Body"].read(), attributes(got)) == (body, ATTRIBUTES)
    with fails(404, "NoSuchKey"):
        s3.copy_object(Bucket=other, Key="k", CopySource=source)


@pytest.mark.parametrize("algorithm", DIGESTS)
def test_checksums_are_verified_and_returned(s3, bucket, algorithm):
    body, field = data(65 * KIB), f"Checksum{algorithm}"
    expected = checksum(algorithm, body)
    # boto3 computes these two only with the optional awscrt, which would also replace its signer.
    option = {field: expected} if algorithm in ("CRC32C", "CRC64NVME") else {"ChecksumAlgorithm": algorithm}
    assert s3.put_object(Bucket=bucket, Key="k", Body=body, **option)[field] == expected
    assert s3.head_object(Bucket=bucket, Key="k", ChecksumMode="ENABLED")[field] == expected
    got = s3.get_object(Bucket=bucket, Key="k")
    assert (got[field], got["Body"].read()) == (expected, body)


def test_a_wrong_checksum_stores_nothing(cluster, bucket):
    # Otherwise boto3 would repeat each request for several seconds.
    s3 = cluster.client(config=Config(retries={"total_max_attempts": 1}))
    wrong = {f"Checksum{algorithm}": checksum(algorithm, b"other") for algorithm in DIGESTS}
    wrong["ContentMD5"] = base64.b64encode(hashlib.md5(b"other").digest()).decode()
    for field, value in wrong.items():
        for body in b"small", data(65 * KIB):
            with fails(400, "BadDigest"):
                s3.put_object(Bucket=bucket, Key=field, Body=body, **{field: value})
    assert keys(s3, bucket) == []


def test_managed_upload_copy_and_download(clients, s3, bucket, tmp_path):
    body = data(MULTIPART_BYTES)
    expected = multipart_etag(body[: 8 * MIB], body[8 * MIB :])
    (tmp_path / "up").write_bytes(body)
    s3.upload_file(tmp_path / "up", bucket, "k", ExtraArgs=dict(ATTRIBUTES))
    head = s3.head_object(Bucket=bucket, Key="k")
    assert (head["ETag"], attributes(head)) == (expected, ATTRIBUTES)
    clients[1].copy({"Bucket": bucket, "Key": "k"}, bucket, "copy")
    assert s3.head_object(Bucket=bucket, Key="copy")["ETag"] == expected
    clients[2].download_file(bucket, "copy", tmp_path / "down")
    assert etag((tmp_path / "down").read_bytes()) == etag(body)
    assert "Uploads" not in s3.list_multipart_uploads(Bucket=bucket)


def test_parts_arrive_in_any_order_at_any_peer(clients, s3, bucket):
    first, last = data(5 * MIB), data(1000)
    upload = {"Bucket": bucket, "Key": "k", "UploadId": s3.create_multipart_upload(Bucket=bucket, Key="k")["UploadId"]}
    for peer, number, body in [(0, 7, b"replaced"), (1, 7, last), (2, 2, first), (0, 9, b"omitted")]:
        assert clients[peer].upload_part(**upload, PartNumber=number, Body=body)["ETag"] == etag(body)
    assert [(part["PartNumber"], part["Size"]) for part in s3.list_parts(**upload)["Parts"]] == [(2, 5 * MIB), (7, 1000), (9, 7)]
    assert [entry["UploadId"] for entry in s3.list_multipart_uploads(Bucket=bucket)["Uploads"]] == [upload["UploadId"]]
    assert keys(s3, bucket) == []

    def complete(*parts: tuple[int, bytes], **options: str) -> dict:
        listed = [{"PartNumber": number, "ETag": etag(body)} for number, body in parts]
        return clients[1].complete_multipart_upload(**upload, MultipartUpload={"Parts": listed}, **options)

    with fails(400, "InvalidPart"):
        complete((2, first), (7, b"replaced"))
    with fails(400, "EntityTooSmall"):
        complete((7, last), (9, b"omitted"))
    s3.put_object(Bucket=bucket, Key="k", Body=b"old")
    with fails(412, "PreconditionFailed"):
        complete((2, first), (7, last), IfNoneMatch="*")
    assert complete((2, first), (7, last), IfMatch=etag(b"old"))["ETag"] == multipart_etag(first, last)
    assert read(s3, bucket, "k", Range=f"bytes={5 * MIB - 10}-") == first[-10:] + last


def test_an_aborted_upload_is_gone(s3, bucket):
    upload = {"Bucket": bucket, "Key": "k", "UploadId": s3.create_multipart_upload(Bucket=bucket, Key="k")["UploadId"]}
    s3.upload_part(**upload, PartNumber=1, Body=b"part")
    s3.abort_multipart_upload(**upload)
    with fails(404, "NoSuchUpload"):
        s3.upload_part(**upload, PartNumber=2, Body=b"late")
    assert "Uploads" not in s3.list_multipart_uploads(Bucket=bucket)
    assert keys(s3, bucket) == []


@pytest.mark.parametrize(
    "option",
    [
        {"ACL": "public-read-write"},
        {"GrantRead": "id=someone"},
        {"ObjectLockLegalHoldStatus": "ON"},
        {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": datetime(2100, 1, 1, tzinfo=UTC)},
        {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32},
        {"ServerSideEncryption": "AES256"},
        {"WriteOffsetBytes": 0},
    ],
    ids=lambda option: next(iter(option)),
)
def test_an_unsupported_option_stores_nothing(s3, bucket, option):
    with fails(501, "NotImplemented"):
        s3.put_object(Bucket=bucket, Key="k", Body=b"value", **option)
    assert keys(s3, bucket) == []


def test_an_unsupported_operation_does_not_overwrite_the_object(s3, bucket):
    s3.put_object(Bucket=bucket, Key="k", Body=b"value")
    for operation, arguments in [
        (s3.put_object_acl, {"ACL": "public-read"}),
        (s3.put_object_legal_hold, {"LegalHold": {"Status": "ON"}}),
    ]:
        with fails(501, "NotImplemented"):
            operation(Bucket=bucket, Key="k", **arguments)
    assert read(s3, bucket, "k") == b"value"


def test_only_a_put_that_got_no_100_continue_ends_its_connection(cluster, bucket):
    s3 = cluster.client()
    # Only some versions of boto3 send it with an empty body.
    s3.meta.events.register("before-call.s3.PutObject", lambda params, **_: params["headers"].update(Expect="100-continue"))

    # With a checksum in its head, an empty body has no trailer either.
    empty = s3.put_object(Bucket=bucket, Key="k", Body=b"", ChecksumCRC32=checksum("CRC32", b""))
    assert empty["ResponseMetadata"]["HTTPHeaders"]["connection"] == "close"
    with fails(412, "PreconditionFailed"):
        s3.put_object(Bucket=bucket, Key="k", Body=b"refused", IfNoneMatch="*")
    assert "connection" not in s3.put_object(Bucket=bucket, Key="k", Body=data(CHUNKED_BYTES))["ResponseMetadata"]["HTTPHeaders"]


def test_a_range_of_an_empty_object_reports_its_size(s3, bucket):
    s3.put_object(Bucket=bucket, Key="k")
    with pytest.raises(s3.exceptions.ClientError) as caught:
        read(s3, bucket, "k", Range="bytes=0-9")
    error = caught.value.response["Error"]
    assert (error["Code"], error["RangeRequested"], error["ActualObjectSize"]) == ("InvalidRange", "bytes=0-9", "0")


def test_a_plus_in_a_copy_source_is_a_space_unless_that_object_exists(cluster, s3, bucket):
    def copy(escaped_name: str) -> bytes:
        client = cluster.client()
        header = {"x-amz-copy-source": f"{bucket}%2F{escaped_name}"}
        client.meta.events.register("before-call.s3.CopyObject", lambda params, **_: params["headers"].update(header))
        client.copy_object(Bucket=bucket, Key="copy", CopySource="replaced/above")
        return read(s3, bucket, "copy")

    s3.put_object(Bucket=bucket, Key="a b", Body=b"space")
    assert copy("a+b") == b"space"
    with fails(404, "NoSuchKey"):
        copy("a%2Bb")

    s3.put_object(Bucket=bucket, Key="a+b", Body=b"plus")
    assert [copy(name) for name in ("a+b", "a%2Bb", "a%20b")] == [b"plus", b"plus", b"space"]


def test_all_responses_agree_on_the_time_of_an_object(s3, bucket):
    s3.put_object(Bucket=bucket, Key="source", Body=b"value")
    descriptions = [
        s3.copy_object(Bucket=bucket, Key="k", CopySource=f"{bucket}/source")["CopyObjectResult"],
        s3.head_object(Bucket=bucket, Key="k"),
        s3.list_objects(Bucket=bucket)["Contents"][0],
        s3.list_objects_v2(Bucket=bucket)["Contents"][0],
        s3.list_object_versions(Bucket=bucket)["Versions"][0],
    ]
    assert len({description["LastModified"] for description in descriptions}) == 1
