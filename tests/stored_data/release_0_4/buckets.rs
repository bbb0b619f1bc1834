//! The expected buckets of the fixture, as an S3 client sees them.

use crate::harness::s3::{Request, S3, pattern, send};
use crate::stored_data::release_0_2::contents::STAGES;
use crate::stored_data::release_0_3::buckets as earlier;

/// The objects in the tagged bucket of each stage, by name.
pub const OBJECTS: [&str; 2] = ["small", "{large}"];

/// Checks every bucket, with credentials that can read them all.
pub fn assert_all(s3: &S3) {
    assert_eq!(s3.call("GET /").ok().fields("Name"), ["base", "base-tagged", "log", "log-tagged", "public"]);
    assert_contents(s3);
}

/// Like `assert_all`, in a cluster that may have further buckets.
pub fn assert_contents(s3: &S3) {
    earlier::assert_contents(s3);

    for stage in STAGES {
        let bucket = format!("{stage}-tagged");
        assert_configuration(s3, &bucket);
        assert_objects(s3, &bucket);
    }
}

fn assert_configuration(s3: &S3, bucket: &str) {
    let lifecycle = s3.call(&format!("GET /{bucket}?lifecycle=")).ok();
    for (name, value) in [("ID", "old-logs"), ("Status", "Enabled"), ("Prefix", "logs/"), ("Days", "30")] {
        assert_eq!(lifecycle.fields(name), [value]);
    }

    for (prefix, status) in [("small", 200), ("other", 403)] {
        let anonymous = send(&s3.address, Request::new(&format!("GET /{bucket}?prefix={prefix}")));
        assert_eq!(anonymous.status, status, "{bucket}, {prefix}");
    }
}

fn assert_objects(s3: &S3, bucket: &str) {
    assert_eq!(s3.call(&format!("GET /{bucket}")).ok().fields("Key"), OBJECTS);
    for (path, data) in [("small", b"123456789".into()), ("%7Blarge%7D", pattern(70_000, 0))] {
        assert!(s3.call(&format!("GET /{bucket}/{path}")).ok().body == data, "{bucket}/{path}");

        let tags = s3.call(&format!("GET /{bucket}/{path}?tagging=")).ok();
        assert_eq!([tags.fields("Key"), tags.fields("Value")], [["owner"], ["ada"]], "{bucket}/{path}");
    }
}
