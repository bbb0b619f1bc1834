//! Limits of the S3 frontend. Those without a reason are Amazon's, which clients rely on.

/// Length of an object's name, in bytes.
pub const NAME_BYTES_MAX: usize = 1_024;
/// Size of one PUT, copy or part, in bytes.
pub const PUT_BYTES_MAX: u64 = 5 << 30;
/// Size of every part of an upload but the last, in bytes.
pub const PART_BYTES_MIN: u64 = 5 << 20;
/// Entries in a page of a listing, and objects in a batch delete.
pub const PAGE_ENTRIES_MAX: usize = 1_000;
/// Total size of the names and values of an object's `x-amz-meta-` headers, in bytes.
pub const METADATA_BYTES_MAX: usize = 2 << 10;
/// Total size of all headers that are stored with an object, in bytes.
pub const STORED_HEADERS_BYTES_MAX: usize = 8 << 10;
/// Tags of an object.
pub(crate) const TAGS_MAX: usize = 10;
/// Tags of a bucket.
pub(crate) const BUCKET_TAGS_MAX: usize = 50;
/// Length of a tag's key, in UTF-16 code units.
pub(crate) const TAG_KEY_UNITS_MAX: usize = 128;
/// Length of a tag's value, in UTF-16 code units.
pub(crate) const TAG_VALUE_UNITS_MAX: usize = 256;
/// Size of a bucket's CORS rules, lifecycle rules or policy, in bytes.
pub const CONFIGURATION_BYTES_MAX: usize = 64 << 10;
/// CORS rules of a bucket.
pub const CORS_RULES_MAX: usize = 100;
/// Headers that a CORS preflight asks about. No request can have more, and each is compared with every pattern of the bucket.
pub(crate) const PREFLIGHT_HEADERS_MAX: usize = 100;
/// Parameters of a query, each of which takes far more memory than its text. Fits all metadata of a presigned URL.
pub(crate) const PARAMETERS_MAX: usize = 1_100;
/// Size of an XML body, in bytes. Fits the largest list of parts with their checksums.
pub const XML_BYTES_MAX: usize = 4 << 20;
/// Elements in an XML body. Fits the same list.
pub const XML_ELEMENTS_MAX: usize = 60_000;
/// Nesting of an XML body. No supported document has more than six levels.
pub const XML_DEPTH_MAX: usize = 8;
/// Difference between the time of a signature and the peer's clock, in milliseconds.
pub const CLOCK_SKEW_MS_MAX: u64 = 15 * 60_000;
/// Lifetime of a presigned URL of signature version 4, in seconds.
pub const PRESIGNED_SECONDS_MAX: u64 = 7 * 86_400;
/// How long a bucket's configuration is cached, in milliseconds. Changing it takes as long, so no request sees the old one later.
pub const BUCKET_CACHE_MS: u64 = 250;
/// How long a step that had no effect is retried, in milliseconds. Long enough to detect an impaired peer, or to upgrade a cluster.
pub const RETRY_MS: u64 = 3_000;
/// Time after which a page of a listing ends early, in milliseconds. Far below the timeouts of clients.
pub const PAGE_MS_MAX: u64 = 5_000;
/// Keys that one listing or batch delete reads or deletes at a time. A value from another frontend may have 1 MiB.
pub const KEYS_IN_FLIGHT_MAX: usize = 32;
/// Interval between the spaces that keep a connection open during a long copy, in milliseconds.
pub const KEEP_ALIVE_MS: u64 = 5_000;
/// Length of a lifecycle rule's id, in characters.
pub(crate) const RULE_ID_CHARS_MAX: usize = 255;
/// Objects that a lifecycle pass examines at a time, and so the deletes that can be in flight when a rule is removed.
pub(crate) const LIFECYCLE_BATCH_OBJECTS: usize = 8;
/// The shortest pause after such a batch, in milliseconds. It allows 800 objects a second, or 69 million a day.
pub(crate) const LIFECYCLE_PAUSE_MS_MIN: u64 = 10;
/// Time without progress after which another peer takes a pass over, in milliseconds. A page is listed and examined in half of it.
pub(crate) const LIFECYCLE_TAKEOVER_MS: u64 = 4 * PAGE_MS_MAX;
/// Size of a form before its file, in bytes. It is read before authentication. Amazon allows 20 kB.
pub(crate) const FORM_HEAD_BYTES_MAX: usize = 32 << 10;
/// The most of a form that is read before its file becomes a stream, in bytes.
pub(crate) const FORM_BUFFERED_BYTES_MAX: usize = FORM_HEAD_BYTES_MAX + super::S3_INLINE_BYTES_MAX;
/// Fields of a form before its file. Most become headers, of which a request has as many.
pub(crate) const FORM_FIELDS_MAX: usize = 100;
