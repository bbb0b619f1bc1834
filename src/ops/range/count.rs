//! Counts the keys of a range.

use super::{Effort, Range};
use crate::limits::{QUERY_KEYS_MAX, SCAN_PAGE_KEYS_MAX};
use crate::message::Failure;
use crate::ops::{Backend, Projection, Runtime, Scan, invalid};

/// The count of a part of a [`Range`].
#[derive(Debug, Default)]
pub struct Counted {
    pub count: u64,
    pub(crate) effort: Effort,
    /// The rest of the scan, if time has run out.
    pub next: Option<Scan>,
}

impl Range {
    /// Counts from this position, for up to half of the timeout. It may be repeated after a failure.
    pub async fn count(&self, backend: &impl Backend) -> Result<Counted, Failure> {
        if self.filter.has_order() {
            return Err(invalid("a count has no order"));
        }

        let due = backend.runtime().monotonic() + self.timeout() / 2;
        let mut range = Range { projection: Projection::Nothing, ..self.clone() };
        range.scan.page_keys = if self.filter.is_empty() { SCAN_PAGE_KEYS_MAX } else { QUERY_KEYS_MAX } as u32;

        let mut counted = Counted::default();
        loop {
            let (count, next) = if self.filter.is_empty() {
                range.scan.page(backend).await.map(|page| (page.keys.len(), page.next))?
            } else {
                let page = range.page_by_key(backend, due).await?;
                counted.effort.merge(page.effort);
                (page.matches.len(), page.next)
            };
            counted.count += count as u64;

            match next {
                Some(scan) if backend.runtime().monotonic() < due => range.scan = scan,
                next => break counted.next = next.map(|next| Scan { page_keys: self.scan.page_keys, ..next }),
            }
        }

        if counted.count == 0 {
            Box::pin(self.explain_silence(backend, &mut counted.effort.diagnosis)).await?;
        }
        Ok(counted)
    }
}
