//! The keys that belong to an S3 bucket. They are ordinary keys, so grants and other frontends must recognize them too.

use bytes::Bytes;
use core::net::Ipv4Addr;

/// Precedes the name of a bucket in the key of its configuration.
pub(crate) const BUCKETS_ROOT: &str = ".buckets/";
/// Precedes the key of an object in the key that lists an upload to it.
pub(crate) const UPLOADS_ROOT: &str = ".uploads/";

/// A key that belongs to a bucket, if that bucket exists.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct BucketKey<'a> {
    pub bucket: &'a str,
    pub role: Role<'a>,
}

/// The role of a key in its bucket.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Role<'a> {
    /// `.buckets/BUCKET`
    Configuration,
    /// `.uploads/BUCKET/NAME\0ID`, with all that follows the root.
    Upload(&'a [u8]),
    /// `BUCKET/NAME`
    Object,
}

impl<'a> BucketKey<'a> {
    /// `None` for a key that no bucket can have.
    pub fn of(key: &'a [u8]) -> Option<BucketKey<'a>> {
        let first_segment = |path: &'a [u8]| memchr::memchr(b'/', path).map(|slash| &path[..slash]);
        let (name, role) = if let Some(name) = key.strip_prefix(BUCKETS_ROOT.as_bytes()) {
            (name, Role::Configuration)
        } else if let Some(entry) = key.strip_prefix(UPLOADS_ROOT.as_bytes()) {
            (first_segment(entry)?, Role::Upload(entry))
        } else {
            (first_segment(key)?, Role::Object)
        };

        let bucket = str::from_utf8(name).ok().filter(|name| is_bucket_name(name))?;
        Some(BucketKey { bucket, role })
    }
}

/// True for the key that makes a bucket exist.
#[cfg(feature = "cli")]
pub(crate) fn is_bucket_key(key: &[u8]) -> bool {
    BucketKey::of(key).is_some_and(|key| key.role == Role::Configuration)
}

/// The key of the bucket that holds all keys with this prefix, if there can be one.
pub(crate) fn bucket_of_prefix(prefix: &[u8]) -> Option<Bytes> {
    let BucketKey { bucket, role: Role::Object } = BucketKey::of(prefix)? else { return None };
    Some(format!("{BUCKETS_ROOT}{bucket}").into())
}

/// True if a prefix lies inside a possible bucket, or among the keys that describe buckets and uploads.
pub(crate) fn is_s3_prefix(prefix: &[u8]) -> bool {
    BucketKey::of(prefix).is_some() || [BUCKETS_ROOT, UPLOADS_ROOT].iter().any(|root| prefix.starts_with(root.as_bytes()))
}

/// No valid name starts with a dot, so no object's key is that of a bucket or an upload.
pub(crate) fn is_bucket_name(name: &str) -> bool {
    let is_label = |label: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        !label.is_empty() && !label.starts_with('-') && !label.ends_with('-') && label.bytes().all(is_allowed)
    };
    (3..=63).contains(&name.len()) && name.split('.').all(is_label) && name.parse::<Ipv4Addr>().is_err()
}

#[cfg(test)]
mod tests {
    use super::{bucket_of_prefix, is_bucket_name};
    use crate::ring::database::DatabaseId;

    #[test]
    fn only_a_prefix_inside_a_bucket_names_it() {
        for prefix in ["media/", "media/2024/", "media/a"] {
            assert_eq!(bucket_of_prefix(prefix.as_bytes()).unwrap(), ".buckets/media", "{prefix}");
        }
        for prefix in ["", ".", "media", "media:", "Media/", ".buckets/media", ".uploads/media/"] {
            assert_eq!(bucket_of_prefix(prefix.as_bytes()), None, "{prefix}");
        }
        assert_eq!(bucket_of_prefix(&DatabaseId::new(1).unwrap().key(b"media/")), None);
    }

    #[test]
    fn bucket_names_follow_the_rules_of_dns() {
        for valid in ["abc", "a-b.c1", "1.2.3", &"a".repeat(63)] {
            assert!(is_bucket_name(valid), "{valid}");
        }
        for invalid in ["ab", "Abc", "a_b", ".buckets", "a..b", "a-.b", "-ab", "ab-", "a/b", "{ab}", "10.0.0.1", &"a".repeat(64)] {
            assert!(!is_bucket_name(invalid), "{invalid}");
        }
    }
}
