//! Requests that must fail, and change nothing.

use crate::harness::s3::{Credentials, Request, S3, completion, pattern, send, sha256};
use crate::harness::{Cluster, Folder, Frontend};
use std::time::{Duration, SystemTime};

async fn bucket_with_one_object(name: &str) -> (Cluster, S3) {
    let cluster = Cluster::new(name, 1).serving(&[Frontend::S3]).form().await;
    let mut clients = S3::clients(&cluster).await;
    clients[0].call("PUT /bucket").ok();
    clients[0].send(Request::new("PUT /bucket/key").body("old")).ok();
    (cluster, clients.remove(0))
}

#[track_caller]
fn assert_unchanged(s3: &S3) {
    assert_eq!((s3.call("GET /bucket").fields("Key"), s3.call("GET /bucket/key").body), (vec!["key".to_string()], "old".into()));
}

#[tokio::test]
async fn data_that_fails_any_check_is_not_stored() {
    let (cluster, s3) = bucket_with_one_object("s3-digests").await;
    for (length, crc32) in [(9, "AwAupQ=="), (600_000, "CVK+Fg==")] {
        let put = || Request::new("PUT /bucket/key").body(pattern(length, 3));
        let signed = |name: &str, value: &str| put().header(name, value).signed(&s3.credentials);
        let chunked = |crc32: &str| put().signed_in_chunks(&s3.credentials, length / 3, &format!("x-amz-checksum-crc32:{crc32}"));
        let tampered = |find: &[u8], offset: usize| {
            let mut request = chunked(crc32);
            let body = request.body.as_mut().unwrap();
            let at = body.windows(find.len()).position(|window| window == find).unwrap() + offset;
            body[at] = if body[at] == b'0' { b'1' } else { b'0' };
            request
        };
        let mut truncated = chunked(crc32);
        let body = truncated.body.as_mut().unwrap();
        body.truncate(body.len() - 250);
        for (request, expected) in [
            (signed("content-md5", "AAAAAAAAAAAAAAAAAAAAAA=="), "400 BadDigest"),
            (signed("content-md5", "AAAA"), "400 InvalidDigest"),
            (signed("x-amz-checksum-crc32", "AAAAAA=="), "400 BadDigest"),
            (signed("x-amz-checksum-xxhash3", "AAAAAAAAAAA="), "501 NotImplemented"),
            (signed("x-amz-content-sha256", &sha256(b"other")), "400 XAmzContentSHA256Mismatch"),
            (signed("content-length", &(length + 1).to_string()), "400 IncompleteBody"),
            (signed("x-amz-decoded-content-length", "5"), "400 IncompleteBody"),
            (signed("content-length", "6000000000"), "400 EntityTooLarge"),
            (chunked("AAAAAA=="), "400 BadDigest"),
            (tampered(b"\r\n", 2), "403 SignatureDoesNotMatch"),
            (tampered(b"crc32:", 6), "403 SignatureDoesNotMatch"),
            (truncated, "400 IncompleteBody"),
        ] {
            let headers = request.headers.clone();
            assert_eq!(send(&s3.address, request).outcome(), expected, "{length} bytes with {headers:?}");
            assert_unchanged(&s3);
        }
        let with_parameter = |crc32: &str| Request { target: format!("/bucket/key?x-amz-checksum-crc32={crc32}%3D%3D"), ..put() };
        assert_eq!(["BBBBBA", "AAAAAA"].map(|crc32| s3.send(with_parameter(crc32)).outcome()), ["400 BadDigest", "200"]);
        send(&s3.address, chunked(crc32)).ok();
        assert!(s3.call("GET /bucket/key").body == pattern(length, 3));
        s3.send(Request::new("PUT /bucket/key").body("old")).ok();
    }
    cluster.check_events();
}

#[tokio::test]
async fn a_signature_covers_the_whole_request_and_expires() {
    let (_cluster, s3) = bucket_with_one_object("s3-signatures").await;
    let signed = || Request::new("PUT /bucket/key").header("x-amz-meta-a", "1").signed(&s3.credentials);
    let at = |time| Request { time, ..Request::new("PUT /bucket/key") }.signed(&s3.credentials);
    for (request, expected) in [
        (Request { method: "DELETE".into(), ..signed() }, "403 SignatureDoesNotMatch"),
        (Request { target: "/bucket/other".into(), ..signed() }, "403 SignatureDoesNotMatch"),
        (Request { target: "/bucket/key?acl=".into(), ..signed() }, "403 SignatureDoesNotMatch"),
        (signed().header("x-amz-meta-a", "2"), "403 SignatureDoesNotMatch"),
        (signed().header("host", "other"), "403 SignatureDoesNotMatch"),
        (signed().header("x-amz-copy-source", "bucket/secret"), "403 AccessDenied"),
        (signed().header("authorization", "AWS4-HMAC-SHA256 Credential=app"), "400 AuthorizationHeaderMalformed"),
        (signed().header("authorization", format!("Bearer {}", s3.credentials.secret)), "400 InvalidRequest"),
        (at(SystemTime::now() - Duration::from_secs(1_000)), "403 RequestTimeTooSkewed"),
        (at(SystemTime::now() + Duration::from_secs(1_000)), "403 RequestTimeTooSkewed"),
    ] {
        assert_eq!(send(&s3.address, request.clone()).outcome(), expected, "{request:?}");
    }
    assert_unchanged(&s3);
}

#[tokio::test]
async fn nothing_that_would_change_the_result_is_ignored() {
    let (_cluster, s3) = bucket_with_one_object("s3-unsupported").await;
    let upload = s3.begin_upload("/bucket/key", &[]);
    let part = [s3.upload_part(&upload, 1, b"new")];
    let writes = [
        Request::new("PUT /bucket/key").body("new"),
        Request::new("PUT /bucket/copy").header("x-amz-copy-source", "bucket/key"),
        Request::new("DELETE /bucket/key"),
        Request::new("POST /bucket?delete=").body("<Delete><Object><Key>key</Key></Object></Delete>"),
        Request::new("POST /bucket/key?uploads="),
        Request::new(&format!("PUT {upload}&partNumber=1")),
        Request::new(&format!("DELETE {upload}")),
        completion(&upload, &part),
    ];
    for request in writes {
        for (name, value) in [
            ("x-amz-server-side-encryption", "AES256"),
            ("x-amz-object-lock-mode", "COMPLIANCE"),
            ("x-amz-website-redirect-location", "/other"),
            ("x-amz-acl", "public-read-write"),
            ("x-amz-write-offset-bytes", "3"),
            ("x-amz-expected-bucket-owner", "1"),
            ("x-amz-not-invented-yet", "1"),
            ("if-unmodified-since", "Thu, 01 Jan 1970 00:00:00 GMT"),
            ("if-none-match", "\"0\""),
            ("content-range", "bytes 0-2/9"),
        ] {
            assert_eq!(s3.send(request.clone().header(name, value)).outcome(), "501 NotImplemented", "{name} in {request:?}");
        }
        for parameter in ["retention=", "unknown=1", "versionId=1"] {
            let target = format!("{}{}{parameter}", request.target, if request.target.contains('?') { '&' } else { '?' });
            assert!([400, 501].contains(&s3.send(Request { target, ..request.clone() }).status), "{parameter} in {request:?}");
        }
    }
    for (object, expected) in
        [("<Key>key</Key><Size>9</Size>", "400 MalformedXML"), ("<Key>key</Key><ETag>0</ETag>", "200 PreconditionFailed")]
    {
        let request = Request::new("POST /bucket?delete=").body(format!("<Delete><Object>{object}</Object></Delete>"));
        assert_eq!(s3.send(request).outcome(), expected);
    }
    let announced = Request::new("POST /bucket?delete=").header("content-length", 5 << 20).header("expect", "100-continue");
    let refused = s3.send(announced);
    assert_eq!([refused.outcome(), refused.headers["connection"].clone()], ["400 MaxMessageLengthExceeded", "close"]);
    assert_eq!(s3.call("GET /bucket/key?partNumber=0").outcome(), "416 InvalidPartNumber");
    assert_eq!(s3.call(&format!("GET /bucket/{}", "k".repeat(5_000))).outcome(), "400 KeyTooLongError");
    assert_eq!(s3.call("GET /bucket/key?response-content-type=a%0D%0Ab%3A%20c").outcome(), "400 InvalidArgument");
    assert_unchanged(&s3);
    // An upload belongs to its key.
    assert_eq!(s3.send(completion(&upload.replace("/key", "/other"), &part)).outcome(), "404 NoSuchUpload");
    s3.send(completion(&upload, &part)).ok();
}

#[tokio::test]
async fn a_peer_in_no_cluster_sends_clients_elsewhere() {
    let folder = Folder::new("s3-standby");
    let mut peer = S3::peer(&folder, "standby", &[]);
    peer.start().await;
    let credentials = Credentials { access_key: "app".into(), secret: "unknown here".into() };
    assert_eq!(S3::of(&peer, credentials).call("GET /bucket/key").outcome(), "503 ServiceUnavailable");
}
