//! Lists keys in order, page by page.

use super::{Backend, unexpected};
use crate::limits::SCAN_PAGE_KEYS_MAX;
use crate::message::folders::Direction;
use crate::message::{DatabaseId, Failure, FailureKind, List, Listed, Quorum, Reply, Request};
use bytes::Bytes;

/// The position of a scan. It is not a snapshot, but it lists every key that exists throughout.
#[derive(Clone, Debug)]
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
}

/// An empty page need not be the last.
#[derive(Debug)]
pub struct Page {
    pub keys: Vec<Bytes>,
    /// The rest of the scan, if any.
    pub next: Option<Scan>,
}

#[derive(Debug, thiserror::Error)]
pub enum ScanError {
    #[error(transparent)]
    Failed(Failure),
    /// Following the cursor would never end.
    #[error("the scan cursor did not advance")]
    Stalled,
}

impl Scan {
    /// A majority scan with the largest pages.
    pub fn of(prefix: Bytes) -> Scan {
        let page_keys = SCAN_PAGE_KEYS_MAX as u32;
        Scan {
            prefix,
            after: Bytes::new(),
            end: Bytes::new(),
            direction: Direction::Forward,
            page_keys,
            r: Quorum::Default,
            deadline_ms: 0,
        }
    }

    /// Lists only the keys that sort between these two, in either direction. An empty one is no bound.
    pub fn between(self, lower: Bytes, upper: Bytes, direction: Direction) -> Scan {
        let (after, end) = if direction == Direction::Forward { (lower, upper) } else { (upper, lower) };
        Scan { after, end, direction, ..self }
    }

    fn is_before_end(&self, key: &[u8]) -> bool {
        self.end.is_empty() || self.direction.is_ahead(&self.end, key)
    }

    /// Fetches the page at this position. It may be repeated after a failure.
    pub async fn page(&self, backend: &impl Backend) -> Result<Page, ScanError> {
        self.folders(backend, Bytes::new()).await
    }

    /// Like [`Scan::page`], but may leave out the keys that equal an earlier one up to the first delimiter after the prefix.
    pub(crate) async fn folders(&self, backend: &impl Backend, delimiter: Bytes) -> Result<Page, ScanError> {
        let Scan { prefix, after, direction, page_keys: limit, r, deadline_ms, .. } = self.clone();
        let list = List { prefix, after, limit, r, deadline_ms };

        match backend.call(Request::Scan { list, delimiter, direction }).await {
            Reply::Listed(listed) if listed.more && !direction.is_ahead(&listed.resume_after, &self.after) => {
                Err(ScanError::Stalled)
            }
            Reply::Listed(Listed { mut keys, more, resume_after }) => {
                keys.truncate(keys.partition_point(|key| self.is_before_end(key)));
                let next = (more && self.is_before_end(&resume_after)).then(|| Scan { after: resume_after, ..self.clone() });
                Ok(Page { keys, next })
            }
            other => Err(ScanError::Failed(unexpected(other))),
        }
    }
}

impl Page {
    /// If `scan` has ended with this page, continues with all of the next database.
    pub(crate) fn or_next_database(self, scan: &Scan) -> Page {
        let following = || {
            let database = DatabaseId::all().find(|database| *database > DatabaseId::of(&scan.prefix))?;
            Some(Scan { prefix: database.key(b""), after: Bytes::new(), ..scan.clone() })
        };
        Page { next: self.next.or_else(following), ..self }
    }
}

impl From<ScanError> for Failure {
    fn from(error: ScanError) -> Failure {
        match error {
            ScanError::Failed(failure) => failure,
            ScanError::Stalled => {
                Failure::new(FailureKind::BadRequest, format!("{error}; check that both sides run the same version"))
            }
        }
    }
}
