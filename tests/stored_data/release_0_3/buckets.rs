//! The expected buckets of the fixture, as an S3 client sees them.

use crate::harness::s3::{Request, Response, S3, pattern, send};
use crate::stored_data::release_0_2::contents::STAGES;
use serde_json::Value as Json;

pub const PART_BYTES: usize = 5 << 20;

pub struct Object {
    pub name: &'static str,
    data: fn() -> Vec<u8>,
    etag: &'static str,
}

/// The objects in the bucket of each stage, by name.
pub const OBJECTS: [Object; 4] = [
    Object { name: "empty", data: Vec::new, etag: "d41d8cd98f00b204e9800998ecf8427e" },
    Object { name: "large", data: || pattern(70_000, 0), etag: "ead795b9a5d0a8ae7358ad91109804d0" },
    Object { name: "parts", data: || pattern(PART_BYTES + 70_000, 0), etag: "ae1cc8fa5e431268d35720fe030db724-2" },
    Object { name: "small", data: || b"123456789".into(), etag: "25f9e794323b453885f5181f1b624d0b" },
];

/// Checks every bucket, with credentials that can read them all.
pub fn assert_all(s3: &S3) {
    assert_eq!(s3.call("GET /").ok().fields("Name"), ["base", "log", "public"]);
    assert_contents(s3);
}

/// Like `assert_all`, in a cluster that may have further buckets.
pub fn assert_contents(s3: &S3) {
    assert_eq!(anonymous_status(s3, "/public"), 200);

    for bucket in STAGES {
        assert_configuration(s3, bucket);
        assert_objects(s3, bucket);
    }
}

/// Checks the headers that were stored with every object.
pub fn assert_metadata(response: &Response) {
    for (name, value) in [("content-type", "text/csv"), ("cache-control", "no-store"), ("x-amz-meta-owner", "ada")] {
        assert_eq!(response.headers[name], value);
    }
}

fn anonymous_status(s3: &S3, path: &str) -> u16 {
    send(&s3.address, Request::new(&format!("GET {path}"))).status
}

fn assert_configuration(s3: &S3, bucket: &str) {
    let cors = s3.call(&format!("GET /{bucket}?cors=")).ok();
    for (name, value) in [("AllowedOrigin", "https://a.example"), ("AllowedMethod", "GET"), ("MaxAgeSeconds", "60")] {
        assert_eq!(cors.fields(name), [value]);
    }

    let policy: Json = serde_json::from_slice(&s3.call(&format!("GET /{bucket}?policy=")).ok().body).unwrap();
    assert_eq!(policy["Statement"][0]["Resource"], format!("arn:aws:s3:::{bucket}/small*"));
    for (path, status) in [("/small", 200), ("/large", 403), ("", 403)] {
        assert_eq!(anonymous_status(s3, &format!("/{bucket}{path}")), status, "{bucket}{path}");
    }
}

fn assert_objects(s3: &S3, bucket: &str) {
    assert_eq!(s3.call(&format!("GET /{bucket}")).ok().fields("Key"), OBJECTS.map(|object| object.name));
    for Object { name, data, etag } in OBJECTS {
        let response = s3.call(&format!("GET /{bucket}/{name}")).ok();
        assert!(response.body == data(), "{bucket}/{name}");
        assert_eq!(response.headers["etag"], format!("\"{etag}\""), "{bucket}/{name}");
        assert_metadata(&response);
    }

    let small = s3.send(Request::new(&format!("HEAD /{bucket}/small")).header("x-amz-checksum-mode", "ENABLED"));
    assert_eq!(small.headers["x-amz-checksum-crc32"], "y/Q5Jg==");
    assert_eq!(s3.call(&format!("HEAD /{bucket}/parts?partNumber=2")).headers["content-length"], "70000");
}
