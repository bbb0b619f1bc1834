//! Lists keys in order, page by page.

use super::{Backend, unexpected};
use crate::limits::SCAN_PAGE_KEYS_MAX;
use crate::message::{DatabaseId, FailureKind, List, PlainReply, PlainRequest, Quorum, RequestError};
use bytes::Bytes;

/// The position of a scan. It is not a snapshot, but it lists every key that exists throughout.
#[derive(Clone, Debug)]
pub struct Scan {
    pub prefix: Bytes,
    /// Exclusive; empty to start at the first key.
    pub after: Bytes,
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
    Failed(RequestError),
    /// Following the cursor would never end.
    #[error("the scan cursor did not advance")]
    Stalled,
}

impl Scan {
    /// A majority scan with the largest pages.
    pub fn of(prefix: Bytes) -> Scan {
        Scan { prefix, after: Bytes::new(), page_keys: SCAN_PAGE_KEYS_MAX as u32, r: Quorum::Default, deadline_ms: 0 }
    }

    /// Fetches the page at this position. It may be repeated after a failure.
    pub async fn page(&self, backend: &impl Backend) -> Result<Page, ScanError> {
        self.folders(backend, Bytes::new()).await
    }

    /// Like [`Scan::page`], but may leave out the keys that equal an earlier one up to the first delimiter after the prefix.
    pub(crate) async fn folders(&self, backend: &impl Backend, delimiter: Bytes) -> Result<Page, ScanError> {
        let Scan { prefix, after, page_keys: limit, r, deadline_ms } = self.clone();
        let list = List { prefix, after, limit, r, deadline_ms };

        match backend.call(PlainRequest::Scan { list, delimiter }).await {
            PlainReply::Listed(listed) if listed.more && listed.resume_after <= self.after => Err(ScanError::Stalled),
            PlainReply::Listed(listed) => {
                let next = listed.more.then(|| Scan { after: listed.resume_after, ..self.clone() });
                Ok(Page { keys: listed.keys, next })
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

impl From<ScanError> for RequestError {
    fn from(error: ScanError) -> RequestError {
        match error {
            ScanError::Failed(failure) => failure,
            ScanError::Stalled => {
                RequestError::new(FailureKind::BadRequest, format!("{error}; check that both sides run the same version"))
            }
        }
    }
}
