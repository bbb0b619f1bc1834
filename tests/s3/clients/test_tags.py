"""The tags of objects and buckets."""

from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlencode

import pytest
from cluster import CHUNKED_BYTES, data, fails, publish, read, tags

AWKWARD = {"größe & <b>": "a+b=c/%41 ", "empty": ""}


def set_tags(s3, bucket, key, pairs):
    s3.put_object_tagging(Bucket=bucket, Key=key, Tagging={"TagSet": [{"Key": name, "Value": value} for name, value in pairs]})


@pytest.mark.parametrize("size", [5, CHUNKED_BYTES])
def test_tags_change_without_their_object(clients, bucket, size):
    first, second, third = clients
    first.put_object(Bucket=bucket, Key="k", Body=data(size), Metadata={"a": "b"}, Tagging=urlencode(AWKWARD))
    before = first.head_object(Bucket=bucket, Key="k")
    assert tags(second, bucket, "k") == AWKWARD

    largest = {f"{number}" + "語" * 127: "語" * 256 for number in range(10)}
    set_tags(second, bucket, "k", largest.items())
    after = third.get_object(Bucket=bucket, Key="k")
    assert (tags(third, bucket, "k"), after["TagCount"], after["Body"].read()) == (largest, 10, data(size))
    assert all(after[field] == before[field] for field in ["ETag", "LastModified", "Metadata"])

    third.delete_object_tagging(Bucket=bucket, Key="k")
    assert tags(first, bucket, "k") == {}


def test_tags_follow_uploads_copies_and_backups_but_not_overwrites(cluster, s3, bucket, tmp_path):
    upload = {"Bucket": bucket, "Key": "k"}
    upload["UploadId"] = s3.create_multipart_upload(**upload, Tagging="a=1")["UploadId"]
    etag = s3.upload_part(**upload, PartNumber=1, Body=data(CHUNKED_BYTES))["ETag"]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})

    for key, options, expected in [
        ("copy", {}, {"a": "1"}),
        ("copy", {"TaggingDirective": "REPLACE"}, {}),
        ("k", {"MetadataDirective": "REPLACE"}, {"a": "1"}),
        ("k", {"TaggingDirective": "REPLACE", "Tagging": "b=2"}, {"b": "2"}),
    ]:
        s3.copy_object(Bucket=bucket, Key=key, CopySource=f"{bucket}/k", **options)
        assert tags(s3, bucket, key) == expected, options

    cluster.henge("backup", tmp_path / "backup", "--prefix", f"{bucket}/")
    s3.delete_object(Bucket=bucket, Key="k")
    cluster.henge("restore", tmp_path / "backup")
    assert tags(s3, bucket, "k") == {"b": "2"}

    s3.put_object(Bucket=bucket, Key="k")
    assert tags(s3, bucket, "k") == {}


def test_tagging_never_undoes_a_racing_put(clients, bucket):
    first, second, third = clients
    first.put_object(Bucket=bucket, Key="k")
    with ThreadPoolExecutor(1) as pool:
        for number in range(20):
            tagging = pool.submit(set_tags, second, bucket, "k", [("round", str(number))])
            first.put_object(Bucket=bucket, Key="k", Body=data(8, number))
            tagging.result()
            assert read(third, bucket, "k") == data(8, number)


def test_invalid_tags_change_nothing(s3, bucket):
    s3.put_object(Bucket=bucket, Key="k", Body=b"value", Tagging="a=1")
    too_many = [(str(number), "") for number in range(11)]
    for pairs in [[("a", "1"), ("a", "2")], [("k" * 129, "")], [("k", "v" * 257)], [("k", "a\nb")], too_many]:
        with fails(400, "InvalidTag"):
            set_tags(s3, bucket, "k", pairs)
        with fails(400, "InvalidTag"):
            s3.put_object(Bucket=bucket, Key="k", Tagging=urlencode(pairs))
    with fails(404, "NoSuchKey"):
        set_tags(s3, bucket, "missing", [("a", "1")])
    assert (tags(s3, bucket, "k"), read(s3, bucket, "k")) == ({"a": "1"}, b"value")


def test_a_counter_is_not_turned_into_bytes(cluster, s3, bucket):
    cluster.henge("incr", f"{bucket}/visits")
    with fails(400, "InvalidRequest"):
        set_tags(s3, bucket, "visits", [("a", "1")])
    cluster.henge("incr", f"{bucket}/visits")
    assert read(s3, bucket, "visits") == b"2"


def test_the_public_does_not_see_tags(cluster, s3, bucket):
    publish(s3, bucket)
    s3.put_object(Bucket=bucket, Key="k", Body=b"value", Tagging="a=1")
    response = cluster.request("GET", f"{s3.meta.endpoint_url}/{bucket}/k", headers={"x-amz-tagging-directive": "ACCESS"})
    assert response.content == b"value"
    assert not [name for name in response.headers if "tagging" in name]


def test_a_token_for_other_keys_does_not_see_the_tags_of_a_public_object(cluster, s3, bucket):
    publish(s3, bucket)
    s3.put_object(Bucket=bucket, Key="k", Body=b"value", Tagging="a=1")
    stranger = cluster.client_with_token(f"{bucket}-stranger", "--rights", "write", "--prefix", f"{bucket}/own/")
    reader = cluster.client_with_token(f"{bucket}-reader", "--rights", "read", "--prefix", f"{bucket}/k")

    def ask_for_tags(request, **_):
        request.headers["x-amz-tagging-directive"] = "ACCESS"

    for client, expected in [(stranger, {}), (reader, {"x-amz-tagging": "a=1", "x-amz-tagging-count": "1"})]:
        for operation in ["HeadObject", "GetObject"]:
            client.meta.events.register(f"before-sign.s3.{operation}", ask_for_tags)
        for response in [client.head_object(Bucket=bucket, Key="k"), client.get_object(Bucket=bucket, Key="k")]:
            headers = response["ResponseMetadata"]["HTTPHeaders"]
            assert {name: value for name, value in headers.items() if "tagging" in name} == expected

    for options, expected in [
        ({}, {}),
        ({"TaggingDirective": "COPY"}, {}),
        ({"TaggingDirective": "REPLACE", "Tagging": "b=2"}, {"b": "2"}),
    ]:
        stranger.copy_object(Bucket=bucket, Key="own/k", CopySource=f"{bucket}/k", **options)
        assert (read(stranger, bucket, "own/k"), tags(stranger, bucket, "own/k")) == (b"value", expected)


def test_a_bucket_has_up_to_fifty_tags_from_its_creation_on(clients, bucket):
    first, second, _ = clients
    name = f"{bucket}-tagged"
    awkward = [{"Key": key, "Value": value} for key, value in sorted(AWKWARD.items())]
    first.create_bucket(Bucket=name, CreateBucketConfiguration={"Tags": awkward})
    assert second.get_bucket_tagging(Bucket=name)["TagSet"] == awkward

    many = [{"Key": f"{number:02}" + "語" * 126, "Value": "語" * 256} for number in range(51)]
    first.put_bucket_tagging(Bucket=name, Tagging={"TagSet": many[:50]})
    with fails(400, "InvalidTag"):
        first.put_bucket_tagging(Bucket=name, Tagging={"TagSet": many})
    assert second.get_bucket_tagging(Bucket=name)["TagSet"] == many[:50]

    second.delete_bucket_tagging(Bucket=name)
    with fails(404, "NoSuchTagSet"):
        first.get_bucket_tagging(Bucket=name)
