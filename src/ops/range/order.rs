//! A page in the order of a field. It reads every document under the prefix, and keeps the first that lie behind the cursor.
//!
//! A document's *position* is its field in an encoding that sorts bytewise, followed by its key.
//! A cursor is a position and its checksum, in base64.

use super::{Entries, Match, Progress, Range};
use crate::broken::mutant;
use crate::limits::SCAN_PAGE_KEYS_MAX;
use crate::message::Failure;
use crate::message::folders::Direction;
use crate::ops::{Backend, Projection, Runtime, Scan, invalid};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use std::time::Duration;

impl Range {
    /// The cursor that resumes the scan after a match. It goes into [`Scan::after`].
    pub(crate) fn cursor_at(&self, found: &Match) -> Bytes {
        if !self.filter.has_order() {
            return found.key.clone();
        }
        URL_SAFE_NO_PAD.encode([&found.position[..], &checksum(&found.position)].concat()).into()
    }

    pub(super) async fn ordered_page(&self, backend: &impl Backend) -> Result<Entries, Failure> {
        let limit = self.scan.page_keys as usize;
        if !(1..=SCAN_PAGE_KEYS_MAX).contains(&limit) {
            return Err(invalid(&format!("a page has from 1 to {SCAN_PAGE_KEYS_MAX} keys")));
        }
        let Some(after) = position_of(&self.scan.after).filter(|_| self.scan.end.is_empty()) else {
            return Err(invalid("an ordered scan takes no keys as its bounds, but only the cursor of its last page"));
        };

        let mut page = self.gather(backend, &after, limit + 1).await?;
        let mut has_more = page.matches.len() > limit;
        page.matches.truncate(limit);

        let mut values = None;
        if self.projection != Projection::Nothing {
            let keys = Vec::from_iter(page.matches.iter().map(|gathered| gathered.key.clone()));
            let mut progress = Progress::until(Duration::MAX);
            let count = self.examine(backend, &keys, &mut progress).await?;
            has_more |= count < keys.len();
            page.matches.truncate(count);
            values = Some(progress.page.matches);
        }

        let end = page.matches.last().filter(|_| has_more);
        page.next = end.map(|last| Scan { after: self.cursor_at(last), ..self.scan.clone() });
        if let Some(mut values) = values {
            // A document that has changed since may belong on another page.
            values.retain(|read| self.is_behind(read, &after) && end.is_none_or(|last| !self.is_behind(read, &last.position)));
            self.sort(&mut values);
            page.matches = values;
        }
        Ok(page)
    }

    /// The first matches behind a position, without their values.
    async fn gather(&self, backend: &impl Backend, after: &[u8], limit: usize) -> Result<Entries, Failure> {
        let due = backend.runtime().monotonic() + self.timeout();
        let mut range = Range { projection: Projection::Nothing, ..self.clone() };
        range.scan = Scan { after: Bytes::new(), page_keys: SCAN_PAGE_KEYS_MAX as u32, ..range.scan };

        let mut best = Entries::default();
        loop {
            let Entries { matches, diagnosis, next } = range.page_by_key(backend, due).await?;
            best.diagnosis.merge(diagnosis);
            best.matches.extend(matches.into_iter().filter(|found| self.is_behind(found, after)));
            mutant!(OrderKeepsFirstKeys, best.matches.truncate(limit));
            self.sort(&mut best.matches);
            best.matches.truncate(limit);

            if next.is_some() && backend.runtime().monotonic() >= due {
                return Err(too_many(best.diagnosis.examined));
            }
            let Some(scan) = next else { return Ok(best) };
            range.scan = scan;
        }
    }

    /// An empty position is before all others.
    fn is_behind(&self, found: &Match, position: &[u8]) -> bool {
        position.is_empty() || self.scan.direction.is_ahead(&found.position, position)
    }

    fn sort(&self, matches: &mut [Match]) {
        matches.sort_unstable_by(|one, other| one.position.cmp(&other.position));
        if self.scan.direction == Direction::Reverse {
            matches.reverse();
        }
    }
}

/// It is not transient, since a retry would read as much again.
fn too_many(examined: usize) -> Failure {
    invalid(&format!(
        "an ordered scan reads every document under its prefix, and has run out of time after {examined}; use a longer prefix, or \
         a longer timeout or deadline"
    ))
}

/// The position in a cursor; empty without one. `None` for other text, such as a key.
fn position_of(cursor: &[u8]) -> Option<Vec<u8>> {
    if cursor.is_empty() {
        return Some(Vec::new());
    }
    let bytes = URL_SAFE_NO_PAD.decode(cursor).ok()?;
    let (position, sum) = bytes.split_last_chunk()?;
    (!position.is_empty() && *sum == checksum(position)).then(|| position.to_vec())
}

fn checksum(position: &[u8]) -> [u8; 4] {
    (twox_hash::XxHash3_64::oneshot(position) as u32).to_le_bytes()
}
