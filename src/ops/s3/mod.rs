//! Buckets and objects with the semantics of S3. See `docs/use/s3.md`.
//!
//! An object is the key `BUCKET/NAME`, whose value has [`Attributes`]. Every write is a transaction and every read of one object is
//! linearizable, because a key is linearizable only if all of its writes are conditional.

mod attributes;
mod backend;
mod bucket;
mod checksum;
mod completion;
mod configuration;
mod copy;
mod error;
mod lifecycle;
mod list;
mod multipart;
mod read;
mod tags;
mod write;

pub use attributes::{Attributes, EntityTag, Headers, Metadata};
pub use backend::{Payload, S3Backend, Sizes};
pub(super) use bucket::CACHE_WAIT;
pub use bucket::{Bucket, Buckets};
pub use checksum::{Algorithm, Checksum, ChecksumKind, Digester, Digests};
pub use completion::{Completion, PartClaim};
pub use configuration::{Configuration, CorsRule, Pattern, Policy};
pub use copy::{CopyOptions, CopySource};
pub use error::{Code, Error};
pub use lifecycle::{Candidate, DAY_MS, Expiration, Expirer, Filter, Lifecycle, LifecycleRule, PageReport, UploadRule};
pub use list::{ListQuery, Listing, Summary};
pub use multipart::{Part, UploadId};
pub(super) use read::is_written_by_s3;
pub use read::{Content, Object, Preconditions, Unmet};
pub use tags::{BucketTags, TagSet, Tags};
pub use write::Expected;
