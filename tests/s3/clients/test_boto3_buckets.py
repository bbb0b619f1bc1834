"""boto3: buckets and their listings."""

import pytest
from cluster import fails, keys, read, read_bucket

# XML can carry these without URL encoding, as a batch delete must.
AWKWARD_KEYS = [
    "<a>&amp;\"b\"'c']]>",
    " spaces inside and around ",
    "plus+sign",
    "percent%2F%20%",
    "query?a=b&c#d",
    "back\\slash;:@=,*~",
    "tab\tline\nreturn\r",
    "delete\x7f",
    "/leading",
    "double//slash",
    "trailing/",
    "dots/../up/./here",
    "ünï/日本語",
    # UTF-16 sorts these two the other way round.
    "\uff5e",
    "\U0001f600",
    "long" * 256,
]
CONTROL_KEYS = ["control\x01\x1f", "escape\x1b/inside"]
both_listings = pytest.mark.parametrize("operation", ["list_objects", "list_objects_v2"])


def fill(s3, bucket: str, names: list[str]) -> None:
    for name in names:
        s3.put_object(Bucket=bucket, Key=name, Body=name.encode())


def pages(s3, operation: str, bucket: str, size: int, **options: str) -> list[list[str]]:
    """The keys and common prefixes of each page."""
    responses = s3.get_paginator(operation).paginate(Bucket=bucket, PaginationConfig={"PageSize": size}, **options)
    return [
        sorted([entry["Key"] for entry in page.get("Contents", [])] + [entry["Prefix"] for entry in page.get("CommonPrefixes", [])])
        for page in responses
    ]


def test_a_bucket_is_created_and_deleted(clients, s3, bucket_name):
    def is_listed() -> bool:
        return bucket_name in [entry["Name"] for entry in clients[1].list_buckets()["Buckets"]]

    with fails(404, "NoSuchBucket"):
        fill(clients[1], bucket_name, ["k"])
    s3.create_bucket(Bucket=bucket_name)
    assert is_listed()
    assert s3.get_bucket_location(Bucket=bucket_name)["LocationConstraint"] is None
    fill(clients[1], bucket_name, ["k"])
    with fails(409, "BucketNotEmpty"):
        s3.delete_bucket(Bucket=bucket_name)
    s3.delete_object(Bucket=bucket_name, Key="k")
    s3.delete_bucket(Bucket=bucket_name)
    assert not is_listed()
    with fails(404):
        clients[1].head_bucket(Bucket=bucket_name)
    with fails(400, "InvalidBucketName"):
        s3.create_bucket(Bucket="Not_Valid")


@both_listings
def test_listings_fold_at_a_delimiter_across_pages(clients, s3, bucket, operation):
    assert pages(s3, operation, bucket, 10) == [[]]
    names = ["a", "a-b", "a/", "a/1", "a/2/x", "a/2/y", "a0", "b/1", "b/2", "c"]
    fill(clients[1], bucket, names)
    assert pages(s3, operation, bucket, 4) == [names[:4], names[4:8], names[8:]]
    assert pages(s3, operation, bucket, 3, Delimiter="/") == [["a", "a-b", "a/"], ["a0", "b/", "c"]]
    assert pages(s3, operation, bucket, 1, Delimiter="/", Prefix="a/") == [["a/"], ["a/1"], ["a/2/"]]
    assert pages(s3, operation, bucket, 10, Delimiter="2/", Prefix="a/") == [["a/", "a/1", "a/2/"]]
    start = {"Marker" if operation == "list_objects" else "StartAfter": "b/1"}
    assert pages(s3, operation, bucket, 10, **start) == [["b/2", "c"]]
    [entry] = getattr(s3, operation)(Bucket=bucket, Prefix="a-")["Contents"]
    head = s3.head_object(Bucket=bucket, Key="a-b")
    assert (entry["Size"], entry["ETag"], entry["LastModified"].replace(microsecond=0)) == (3, head["ETag"], head["LastModified"])


@both_listings
def test_awkward_keys_are_listed(s3, bucket, operation):
    names = sorted(AWKWARD_KEYS + CONTROL_KEYS)
    fill(s3, bucket, names)
    assert [entry["Key"] for entry in getattr(s3, operation)(Bucket=bucket)["Contents"]] == names
    folded = sorted({"".join(name.partition("/")[:2]) for name in names})
    # Each entry becomes the marker of the next page.
    assert pages(s3, operation, bucket, 1, Delimiter="/") == [[name] for name in folded]
    assert pages(s3, operation, bucket, 10, Prefix="plus", Delimiter="+") == [["plus+"]]


def test_awkward_keys_are_read_and_deleted_in_a_batch(s3, bucket):
    names = AWKWARD_KEYS + CONTROL_KEYS
    fill(s3, bucket, names)
    assert read_bucket(s3, bucket) == {name: name.encode() for name in names}
    batch = [*AWKWARD_KEYS, "missing"]
    response = s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": name} for name in batch]})
    assert (sorted(entry["Key"] for entry in response["Deleted"]), response.get("Errors")) == (sorted(batch), None)
    assert keys(s3, bucket) == CONTROL_KEYS
    with fails(400, "KeyTooLongError"):
        fill(s3, bucket, ["k" * 1025])


def test_a_quiet_batch_delete_lists_nothing(s3, bucket):
    fill(s3, bucket, ["a", "b"])
    response = s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "a"}], "Quiet": True})
    assert (response.get("Deleted"), response.get("Errors")) == (None, None)
    assert (keys(s3, bucket), read(s3, bucket, "b")) == (["b"], b"b")


def test_unsupported_configurations_are_refused(s3, bucket):
    encryption = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
    for operation, arguments in [
        (s3.put_bucket_encryption, {"ServerSideEncryptionConfiguration": {"Rules": [encryption]}}),
        (s3.put_bucket_versioning, {"VersioningConfiguration": {"Status": "Enabled"}}),
        (s3.put_object_lock_configuration, {"ObjectLockConfiguration": {"ObjectLockEnabled": "Enabled"}}),
    ]:
        with fails(501, "NotImplemented"):
            operation(Bucket=bucket, **arguments)
    with fails(501, "NotImplemented"):
        s3.create_bucket(Bucket=f"{bucket}-locked", ObjectLockEnabledForBucket=True)
    with fails(404):
        s3.head_bucket(Bucket=f"{bucket}-locked")


@pytest.mark.parametrize("name", ["control\x01", "noncharacters\ufffe\uffff"])
def test_a_name_that_xml_forbids_is_uploaded_in_parts(s3, bucket, name):
    upload = {"Bucket": bucket, "Key": name}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    etag = s3.upload_part(**upload, PartNumber=1, Body=b"value")["ETag"]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
    assert s3.get_object(Bucket=bucket, Key=name)["Body"].read() == b"value"
