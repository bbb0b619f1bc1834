//! Lists keys in order, page by page.

use super::buckets::ExistingBuckets;
use super::{Backend, unexpected};
use crate::limits::SCAN_PAGE_KEYS_MAX;
use crate::message::folders::Direction;
use crate::message::{DatabaseId, Failure, FailureKind, List, Listed, Quorum, Reply, Request};
use bytes::Bytes;

/// The position of a scan. It is not a snapshot, but it lists every key that exists throughout.
#[derive(Clone, Debug, Default)]
pub struct Scan {
    pub prefix: Bytes,
    /// The scan lists the keys that follow this one in its direction, or all if it is empty.
    pub after: Bytes,
    /// The scan ends before this key, unless it is empty.
    pub end: Bytes,
    pub direction: Direction,
    pub page_keys: u32,
    pub r: Quorum,
    /// The timeout of each page; 0 for the default.
    pub deadline_ms: u32,
    /// The scan continues with all keys of each later database.
    pub spans_databases: bool,
    /// The scan leaves out the keys of S3 buckets, and passes over a bucket without listing it. It must run forward.
    pub spares_buckets: bool,
}

/// A short or empty page need not be the last.
#[derive(Debug)]
pub struct Page {
    pub keys: Vec<Bytes>,
    /// The number of keys that were listed, but belong to buckets that are spared.
    pub spared: usize,
    /// The rest of the scan, if any.
    pub next: Option<Scan>,
}

impl Scan {
    /// A majority scan with the largest pages.
    pub fn of(prefix: Bytes) -> Scan {
        Scan { prefix, page_keys: SCAN_PAGE_KEYS_MAX as u32, ..Scan::default() }
    }

    /// Lists only the keys that sort between these two, in either direction. An empty one is no bound.
    pub fn between(self, lower: Bytes, upper: Bytes, direction: Direction) -> Scan {
        let (after, end) = if direction == Direction::Forward { (lower, upper) } else { (upper, lower) };
        Scan { after, end, direction, ..self }
    }

    pub(super) fn is_before_end(&self, key: &[u8]) -> bool {
        self.end.is_empty() || self.direction.is_ahead(&self.end, key)
    }

    /// Fetches the page at this position. It may be repeated after a failure.
    pub async fn page(&self, backend: &impl Backend) -> Result<Page, Failure> {
        let page = self.folders(backend, Bytes::new()).await?;
        if !self.spares_buckets {
            return Ok(page);
        }

        // Reading the buckets after each page also finds one that was created during the scan.
        let buckets = Box::pin(ExistingBuckets::of(backend, &page.keys, self.deadline_ms)).await?;
        Ok(buckets.remove_from(page))
    }

    /// A page that may leave out the keys that equal an earlier one up to the first delimiter after the prefix.
    /// It spares no bucket.
    pub(crate) async fn folders(&self, backend: &impl Backend, delimiter: Bytes) -> Result<Page, Failure> {
        let Scan { prefix, after, direction, page_keys: limit, r, deadline_ms, .. } = self.clone();
        let list = List { prefix, after, limit, r, deadline_ms };

        match backend.call(Request::Scan { list, delimiter, direction }).await {
            Reply::Listed(listed) if listed.more && !direction.is_ahead(&listed.resume_after, &self.after) => {
                Err(Scan::stuck_cursor())
            }
            Reply::Listed(Listed { mut keys, more, resume_after }) => {
                keys.truncate(keys.partition_point(|key| self.is_before_end(key)));
                let next = (more && self.is_before_end(&resume_after)).then(|| Scan { after: resume_after, ..self.clone() });
                Ok(Page { keys, spared: 0, next: next.or_else(|| self.next_database()) })
            }
            other => Err(unexpected(other)),
        }
    }

    /// The failure of a page that ends where it began.
    pub(super) fn stuck_cursor() -> Failure {
        Failure::new(FailureKind::BadRequest, "the scan cursor did not advance; check that both sides run the same version")
    }

    fn next_database(&self) -> Option<Scan> {
        let database = DatabaseId::all().find(|database| self.spans_databases && *database > DatabaseId::of(&self.prefix))?;
        Some(Scan { prefix: database.key(b""), after: Bytes::new(), ..self.clone() })
    }
}
