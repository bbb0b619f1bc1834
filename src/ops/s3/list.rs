//! Listings with delimiters, on top of scans.
//!
//! The replicas list one key for each common prefix where they can, and a scan that ends inside one continues behind it.

use super::backend::retry_read;
use super::{Bucket, EntityTag, Error, S3Backend, UploadId};
use crate::auth::Action;
use crate::base::concurrent::for_each_concurrent;
use crate::limits::s3::{KEYS_IN_FLIGHT_MAX, PAGE_MS_MAX};
use crate::limits::{KEY_BYTES_MAX, SCAN_PAGE_KEYS_MAX};
use crate::message::folders::cursor_behind_folder;
use crate::ops::{Backend, Consistency, Runtime, Scan};
use bytes::Bytes;
use std::time::Duration;

#[derive(Clone, Default, Debug)]
pub struct ListQuery {
    pub prefix: Bytes,
    /// Empty for none.
    pub delimiter: Bytes,
    /// Exclusive. A common prefix that is not greater is left out.
    pub after: Bytes,
    /// Entries and common prefixes together.
    pub limit: usize,
}

/// A page. It includes every write that was acknowledged before it began, but is not a snapshot.
#[derive(Debug)]
pub struct Listing<T> {
    pub entries: Vec<(Bytes, T)>,
    pub prefixes: Vec<Bytes>,
    /// The `after` of the next page, if there is one.
    pub next: Option<Bytes>,
}

/// An object in a listing.
#[derive(Clone, Copy, Debug)]
pub struct Summary {
    pub length: u64,
    pub etag: EntityTag,
    pub modified_ms: u64,
}

/// Lists the keys below `root`, by the rest of their names.
pub(super) struct Names<'a> {
    pub root: &'a [u8],
    /// The length of the upload id that ends each name and `after`, or 0. Delimiters in it do not count.
    pub suffix_bytes: usize,
    pub query: &'a ListQuery,
}

/// A name, or a common prefix.
struct Entry {
    name: Bytes,
    is_prefix: bool,
}

impl<B: S3Backend> Bucket<B> {
    pub async fn list(&self, query: &ListQuery) -> Result<Listing<Summary>, Error> {
        self.backend.authorize(Action::Scan(&self.key(&query.prefix)))?;

        let describe = async |name: &Bytes| {
            let key = self.key(name);
            let Some(object) = self.read_undated(&key, Consistency::Strict).await? else { return Ok(None) };
            let mut summary =
                Summary { length: object.length(), etag: object.attributes.etag, modified_ms: object.attributes.modified_ms };

            if object.is_foreign {
                // The value may be large, and the next read may have to wait for those of other listings.
                drop(object);
                summary.modified_ms = Box::pin(self.written_ms(&key)).await?;
            }
            Ok(Some(summary))
        };

        Names { root: &self.key(b""), suffix_bytes: 0, query }.run(&self.backend, describe).await
    }
}

impl Names<'_> {
    /// Lists a page. A name for which `describe` gives `None` is left out.
    pub async fn run<T>(
        &self,
        backend: &impl Backend,
        describe: impl AsyncFn(&Bytes) -> Result<Option<T>, Error>,
    ) -> Result<Listing<T>, Error> {
        let (entries, is_truncated) = self.entries(backend).await?;
        let next = entries.last().filter(|_| is_truncated).map(|last| last.name.clone());
        let (prefixes, names): (Vec<Entry>, Vec<Entry>) = entries.into_iter().partition(|entry| entry.is_prefix);

        let mut descriptions = Vec::from_iter(names.iter().map(|_| None));
        let mut failed = None;
        let on_result = |index: usize, result| {
            match result {
                Ok(description) => descriptions[index] = description,
                Err(error) => failed = Some(error),
            }
            failed.is_none()
        };
        for_each_concurrent(KEYS_IN_FLIGHT_MAX, names.iter().map(|entry| describe(&entry.name)), on_result).await;
        if let Some(error) = failed {
            return Err(error);
        }

        let entries = names.into_iter().zip(descriptions).filter_map(|(entry, description)| Some((entry.name, description?)));
        let prefixes = prefixes.into_iter().map(|entry| entry.name).collect();
        Ok(Listing { entries: entries.collect(), prefixes, next })
    }

    /// The entries of a page, and whether more may follow.
    async fn entries(&self, backend: &impl Backend) -> Result<(Vec<Entry>, bool), Error> {
        let ListQuery { prefix, delimiter, after, limit } = self.query;
        let mut scan = Scan::of([self.root, prefix].concat().into());
        if *limit == 0 || scan.prefix.len() > KEY_BYTES_MAX {
            return Ok((Vec::new(), false));
        }

        let deadline = backend.runtime().monotonic() + Duration::from_millis(PAGE_MS_MAX);
        let start = self.entry_of(after.clone());
        let mut entries = Vec::<Entry>::new();
        scan.after = self.cursor_behind(&start);

        // The replicas can tell neither an upload's id from its name, nor its key from a foreign one.
        let delimiter = if self.suffix_bytes == 0 { delimiter.clone() } else { Bytes::new() };

        loop {
            // One more than the limit shows whether the page is the last.
            scan.page_keys = SCAN_PAGE_KEYS_MAX.min(limit + 1 - entries.len()) as u32;
            let page = retry_read(backend, || scan.folders(backend, delimiter.clone())).await?;

            for key in &page.keys {
                let name = key.slice(self.root.len()..);
                // Among uploads, a key from another frontend would add a common prefix, or become a marker that skips some.
                if self.suffix_bytes > 0 && UploadId::split(&name).is_none() {
                    continue;
                }

                let entry = self.entry_of(name);
                if entry.name > entries.last().unwrap_or(&start).name {
                    entries.push(entry);
                }
            }

            if entries.len() > *limit {
                entries.truncate(*limit);
                return Ok((entries, true));
            }
            let Some(next) = page.next else { return Ok((entries, false)) };
            if !entries.is_empty() && backend.runtime().monotonic() >= deadline {
                return Ok((entries, true));
            }

            scan.after = next.after.max(self.cursor_behind(entries.last().unwrap_or(&start)));
        }
    }

    fn entry_of(&self, name: Bytes) -> Entry {
        let ListQuery { prefix, delimiter, .. } = self.query;
        let rest = name[..name.len().saturating_sub(self.suffix_bytes)].strip_prefix(&prefix[..]).filter(|_| !delimiter.is_empty());
        match rest.and_then(|rest| memchr::memmem::find(rest, delimiter)) {
            Some(at) => Entry { name: name.slice(..prefix.len() + at + delimiter.len()), is_prefix: true },
            None => Entry { name, is_prefix: false },
        }
    }

    /// The cursor of a scan that skips an entry.
    fn cursor_behind(&self, entry: &Entry) -> Bytes {
        let mut key = [self.root, &entry.name].concat();
        key.truncate(KEY_BYTES_MAX);
        if entry.is_prefix { cursor_behind_folder(&key) } else { key.into() }
    }
}

#[cfg(test)]
mod tests;
