//! The expected buckets of the fixture, as an S3 client sees them.

use crate::harness::s3::{Request, S3, send};
use crate::stored_data::release_0_2::contents::STAGES;
use crate::stored_data::release_0_4::buckets as earlier;

/// The objects in the named bucket of each stage. Each contains its own name.
pub const OBJECTS: [&str; 2] = ["logo", "logo-draft"];

/// Checks every bucket, with credentials that can read them all.
pub fn assert_all(s3: &S3) {
    let buckets = ["base", "base-named", "base-tagged", "log", "log-named", "log-tagged", "public"];
    assert_eq!(s3.call("GET /").ok().fields("Name"), buckets);
    earlier::assert_contents(s3);

    for stage in STAGES {
        // The policy names `logo`. If that were read as a prefix, the draft would be public too.
        for (name, anonymous_status) in OBJECTS.into_iter().zip([200, 403]) {
            let request = format!("GET /{stage}-named/{name}");
            assert!(s3.call(&request).ok().body == name.as_bytes(), "{request}");
            assert_eq!(send(&s3.address, Request::new(&request)).status, anonymous_status, "{request}");
        }
    }
}
