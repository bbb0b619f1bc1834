"""Lifecycle rules. The simulator covers the passing of days, wrong clocks and races."""

import json
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from email.utils import parsedate_to_datetime

import boto3
import pytest
import requests
from cluster import (
    CHUNKED_BYTES,
    TIMEOUT_SECONDS,
    data,
    fails,
    keys,
    parse_variables,
    publish,
)
from peers import Up, wait_until

PAST = datetime(2020, 1, 1, tzinfo=UTC)


def rule(name, **fields):
    return {"ID": name, "Status": "Enabled", "Filter": {"Prefix": f"{name}/"}, "Expiration": {"Date": PAST}} | fields


def abort_after(days):
    return {"AbortIncompleteMultipartUpload": {"DaysAfterInitiation": days}}


def set_rules(s3, bucket, *rules, **options):
    return s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": rules}, **options)


def wait_for_pass(cluster, bucket):
    def is_complete():
        state = json.loads(cluster.henge("get", f".buckets/{bucket}"))["lifecycle"]["pass"]
        return state["day"] > 0 and state["runner"] is None

    wait_until("the pass", is_complete)


def test_rules_expire_exactly_the_existing_objects_that_they_select(cluster, clients, bucket):
    first, second, third = clients
    kept = ["disabled/a", "future/a", "sized/empty", "tagged/plain", "tmp", "young/a"]
    for name in [*kept, "tmp/a", "tmp/a & <b>/ü"]:
        first.put_object(Bucket=bucket, Key=name)
    first.put_object(Bucket=bucket, Key="sized/large", Body=data(CHUNKED_BYTES))
    first.put_object(Bucket=bucket, Key="tagged/draft", Tagging="state=draft&owner=ada")
    for name in ["tmp/counter", "young/counter"]:
        cluster.henge("incr", f"{bucket}/{name}")

    rules = [
        {"ID": "tmp", "Status": "Enabled", "Prefix": "tmp/", "Expiration": {"Date": PAST}},
        rule("disabled", Status="Disabled"),
        rule("future", Expiration={"Date": datetime(2200, 1, 1, tzinfo=UTC)}),
        rule("young", Expiration={"Days": 1}),
        rule("sized", Filter={"And": {"Prefix": "sized/", "ObjectSizeGreaterThan": 0}}),
        rule("tagged", Filter={"Tag": {"Key": "state", "Value": "draft"}}),
    ]
    set_rules(second, bucket, *rules)
    assert third.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"] == rules
    wait_for_pass(cluster, bucket)
    assert keys(third, bucket) == [*kept, "young/counter"]


def test_a_rule_on_sizes_spares_siblings(cluster, s3, bucket):
    for key in [f"{bucket}/sized/a", f"{bucket}/tmp/a"]:
        cluster.henge("put", key, "0")
        context = cluster.henge("get", key, "--print-context").splitlines()[-1]
        for value in ["1", "1" * 10]:
            cluster.henge("put", key, value, "--context", context)

    set_rules(s3, bucket, rule("sized", Filter={"ObjectSizeGreaterThan": 5}), rule("tmp"))
    wait_for_pass(cluster, bucket)
    assert keys(s3, bucket) == ["sized/a"]


def test_an_object_shows_its_earliest_expiry_while_the_rule_exists(s3, bucket):
    set_rules(s3, bucket, rule("logs", Expiration={"Days": 30}), rule('"a"\nb', Filter={}, Expiration={"Days": 3}))
    put = s3.put_object(Bucket=bucket, Key="logs/a")
    head = s3.head_object(Bucket=bucket, Key="logs/a")
    assert put["Expiration"] == head["Expiration"]
    _, date, _, name, _ = head["Expiration"].split('"')
    assert name == "%22a%22%0Ab" and date.endswith("00:00:00 GMT")
    assert timedelta(days=3) <= parsedate_to_datetime(date) - head["LastModified"] <= timedelta(days=4)

    s3.delete_bucket_lifecycle(Bucket=bucket)
    assert "Expiration" not in s3.head_object(Bucket=bucket, Key="logs/a")


def test_every_write_of_an_object_shows_its_expiry(cluster, s3, bucket):
    set_rules(s3, bucket, rule("small", Filter={"ObjectSizeLessThan": 3}, Expiration={"Days": 3}))
    for body, expires in [(b"ab", True), (b"abc", False)]:
        upload = {"Bucket": bucket, "Key": "parts"}
        upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
        parts = [{"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=body)["ETag"]}]
        form = s3.generate_presigned_post(bucket, "form")
        shown = {
            "parts": s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts}).get("Expiration"),
            "copy": s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/parts").get("Expiration"),
            "form": cluster.request("POST", form["url"], data=form["fields"], files={"file": body}).headers.get("x-amz-expiration"),
        }
        for key, expiration in shown.items():
            assert (expiration is not None, expiration) == (expires, s3.head_object(Bucket=bucket, Key=key).get("Expiration")), key


def test_rules_are_read_back_in_the_form_that_they_were_written(cluster, clients, bucket):
    first, second, _ = clients
    unsorted_tags = [{"Key": "b", "Value": ""}, {"Key": "a", "Value": " 1 "}]
    days = {"Status": "Enabled", "Expiration": {"Days": 9}}
    rules = [
        days | {"ID": "empty filter", "Filter": {}},
        {"ID": "uploads", "Status": "Enabled", "Filter": {"Prefix": ""}} | abort_after(7),
        days | {"ID": "empty prefix", "Prefix": ""} | abort_after(2),
        days | {"ID": "one condition", "Filter": {"And": {"Prefix": "a/"}}},
        days | {"ID": "tags", "Filter": {"And": {"Prefix": "", "Tags": unsorted_tags, "ObjectSizeGreaterThan": 0}}},
        rule("no markers", Expiration={"ExpiredObjectDeleteMarker": False}, Status="Disabled") | abort_after(1),
    ]
    setting = "TransitionDefaultMinimumObjectSize"
    for options in [{setting: "varies_by_storage_class"}, {}]:
        expected = options.get(setting, "all_storage_classes_128K")
        assert set_rules(first, bucket, *rules, **options)[setting] == expected

        # A pass writes the bucket again.
        wait_for_pass(cluster, bucket)
        stored = second.get_bucket_lifecycle_configuration(Bucket=bucket)
        assert (stored["Rules"], stored[setting]) == (rules, expected)

    with fails(400, "InvalidArgument"):
        set_rules(first, bucket, *rules, **{setting: "any"})


def test_an_upload_shows_its_earliest_abort_and_lasts_until_then(cluster, s3, bucket):
    upload = {"Bucket": bucket, "Key": "videos/old"}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    rules = [
        {"ID": "late", "Status": "Enabled", "Filter": {"Prefix": "vid"}} | abort_after(7),
        {"Status": "Enabled", "Filter": {"Prefix": "videos/"}} | abort_after(3),
        {"ID": "disabled", "Status": "Disabled", "Filter": {}} | abort_after(1),
    ]
    set_rules(s3, bucket, *rules)
    wait_for_pass(cluster, bucket)
    assert s3.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"][1]["ID"] == "rule-1"

    responses = [s3.list_parts(**upload), s3.create_multipart_upload(Bucket=bucket, Key="videos/recent")]
    for response, listed in zip(responses, s3.list_multipart_uploads(Bucket=bucket)["Uploads"], strict=True):
        assert response["AbortRuleId"] == "rule-1"
        assert timedelta(days=3) <= response["AbortDate"] - listed["Initiated"] <= timedelta(days=4)
    assert "AbortDate" not in s3.create_multipart_upload(Bucket=bucket, Key="other")


@pytest.mark.usefixtures("environment")
def test_a_pass_aborts_the_uploads_that_are_selected_and_old(request, tmp_path, monkeypatch):
    @contextmanager
    def one_peer():
        # The shared clusters leave the first of the ports free.
        flags = ["--partitions", "16", "--base-port", str(request.config.getoption("--first-port") - 1)]
        up = Up(request.config.getoption("--henge"), tmp_path, 1, flags)
        try:
            yield up.peers[0]
        finally:
            up.stop()

    with one_peer() as peer:
        variables = parse_variables((tmp_path / "s3.env").read_text())
        session = boto3.Session(variables["AWS_ACCESS_KEY_ID"], variables["AWS_SECRET_ACCESS_KEY"])
        s3 = session.client("s3", variables["AWS_REGION"], endpoint_url=f"http://{peer['s3']}")
        s3.create_bucket(Bucket="media")
        publish(s3, "media")
        for name in ["old/a", "other", "young/a"]:
            s3.create_multipart_upload(Bucket="media", Key=name)
        set_rules(s3, "media", rule("old", Expiration={}) | abort_after(1), rule("young") | abort_after(5))

    # The peer would now refuse the time of a signature, so these requests have none.
    monkeypatch.setenv("LD_PRELOAD", "/usr/$LIB/faketime/libfaketime.so.1")
    monkeypatch.setenv("FAKETIME", "+3d")
    monkeypatch.setenv("FAKETIME_DONT_FAKE_MONOTONIC", "1")
    with one_peer() as peer:

        def get(frontend, path):
            return requests.get(f"http://{peer[frontend]}/{path}", timeout=TIMEOUT_SECONDS)

        def has_passed():
            state = get("http", "kv/.buckets/media").json()["lifecycle"]["pass"]
            return state["day"] > (datetime.now(UTC).timestamp() // 86_400) + 1 and state["runner"] is None

        wait_until("a request that prompts the pass", lambda: get("s3", "media").ok)
        wait_until("the pass", has_passed)
        listed = get("http", "keys?prefix=.uploads/media/").json()["keys"]
        assert [key.split("\0")[0] for key in listed] == [".uploads/media/other", ".uploads/media/young/a"]


@pytest.mark.parametrize(
    ("fields", "status", "code"),
    [
        ({"Transitions": [{"Days": 30, "StorageClass": "GLACIER"}]}, 501, "NotImplemented"),
        ({"NoncurrentVersionExpiration": {"NoncurrentDays": 1}}, 501, "NotImplemented"),
        (abort_after(0), 400, "InvalidArgument"),
        (abort_after(1) | {"Filter": {"Tag": {"Key": "a", "Value": "b"}}}, 400, "InvalidRequest"),
        ({"Expiration": {}}, 400, "MalformedXML"),
        ({"Expiration": {"ExpiredObjectDeleteMarker": True}}, 501, "NotImplemented"),
        ({"Expiration": {"Days": 0}}, 400, "InvalidArgument"),
        ({"Expiration": {"Days": -1}}, 400, "InvalidArgument"),
        ({"Expiration": {"Date": PAST + timedelta(hours=1)}}, 400, "InvalidArgument"),
        ({"Expiration": {"Days": 1, "Date": PAST}}, 400, "MalformedXML"),
        ({"ID": "valid"}, 400, "InvalidArgument"),
        ({"Status": "disabled"}, 400, "MalformedXML"),
        ({"Prefix": "other/"}, 400, "MalformedXML"),
    ],
)
def test_one_bad_rule_refuses_all(s3, bucket, fields, status, code):
    with fails(status, code):
        set_rules(s3, bucket, rule("valid"), rule("other", **fields))
    with fails(404, "NoSuchLifecycleConfiguration"):
        s3.get_bucket_lifecycle_configuration(Bucket=bucket)


def test_rules_need_rights_on_the_whole_bucket_and_end_with_it(cluster, s3, bucket):
    with fails(403, "AccessDenied"):
        set_rules(cluster.client_with_token(bucket, "--rights", "write", "--prefix", f"{bucket}/tmp/"), bucket, rule("tmp"))

    set_rules(s3, bucket, rule("tmp"))
    s3.delete_bucket(Bucket=bucket)
    s3.create_bucket(Bucket=bucket)
    with fails(404, "NoSuchLifecycleConfiguration"):
        s3.get_bucket_lifecycle_configuration(Bucket=bucket)
