//! Lists and counts the keys of the selected database.
//!
//! The sharded port lists keys in order, from a read quorum of each partition. A serial database lists them in the order of their
//! hashes, as HSCAN does, so its cursors have no state.

use super::database::Database;
use super::random::random_index;
use super::workspace::Workspace;
use crate::auth::Action;
use crate::limits::{KEY_BYTES_MAX, RESP_COUNTED_KEYS_MAX, scan_page_bytes};
use crate::message::bucket_key::{BUCKETS_ROOT, is_s3_prefix};
use crate::message::{DatabaseId, Failure, INTERNAL_PREFIX, is_reserved_name, key_name};
use crate::ops::buckets::{ExistingBuckets, bucket_exists};
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::inquiry::message::{Answer, Question};
use crate::ops::redis::response::Response;
use crate::ops::{Backend, Lookup, Page, Part, Read, Runtime, Scan, Walk};
use crate::vclock::{PageRequest, member_position};
use bytes::Bytes;
use std::ops::ControlFlow;

/// RANDOMKEY chooses among this many consecutive keys.
const WINDOW_KEYS: usize = 100;

/// Where a page of a listing begins. The default is the first page.
#[derive(Default)]
pub(crate) struct PageStart {
    /// In a serial database.
    position: u64,
    /// At the sharded port.
    scan: Option<Scan>,
}

impl<B: RedisBackend> Database<B> {
    /// The keys at a cursor of SCAN, and the next cursor. The prefix only narrows the search, so the caller must filter the keys.
    pub(crate) async fn page_at_cursor(&self, cursor: u64, prefix: &[u8], count: usize) -> Result<(Vec<Bytes>, u64), Response> {
        if let Some(mut workspace) = self.workspace() {
            return Ok(self.serial_page(&mut workspace, prefix, PageRequest { from: cursor, members: count as u32 }));
        }

        let after = if cursor == 0 { Bytes::new() } else { self.resume_key(cursor).await? };
        if cursor != 0 && DatabaseId::of(&after) != self.selected {
            return Err(Response::error("invalid cursor: it belongs to another database"));
        }

        let page = self.visible_page(&Scan { after, ..scan_of(self.selected, prefix, count) }).await?;
        let next = if let Some(next) = page.next {
            self.listener.reads.cursors().advance(self.backend.user(), cursor, next.after)
        } else {
            self.listener.reads.cursors().finish(self.backend.user(), cursor);
            0
        };
        Ok((page.keys, next))
    }

    /// The key after which a cursor of the sharded port resumes. Any linked peer may have issued the cursor.
    async fn resume_key(&self, cursor: u64) -> Result<Bytes, Response> {
        let user = self.backend.user();
        let mut after = self.listener.reads.cursors().resume_key(user, cursor);
        if after.is_none() {
            let visit = |answer: Answer| {
                let Answer::Cursor(Some(key)) = answer else { return ControlFlow::Continue(()) };
                after = Some(key);
                ControlFlow::Break(())
            };
            self.listener.inquiries.ask(&*self.backend, Question::Cursor { user: user.to_string(), cursor }, visit).await;
        }

        let refusal = "invalid cursor: it has expired, predates a restart, or belongs to another token or an unreachable peer; \
             restart the scan at 0";
        after.ok_or_else(|| Response::error(refusal))
    }

    /// The memory of such a page before its reply has any of it. A serial database lends its keys.
    pub(crate) fn page_bytes(&self, count: usize) -> usize {
        if self.workspace().is_some() { 0 } else { scan_page_bytes(count) }
    }

    /// A page of a listing that needs no cursor, and the start of the next one. The caller must filter the keys.
    pub(crate) async fn list_page(
        &self,
        prefix: &[u8],
        count: usize,
        start: PageStart,
    ) -> Result<(Vec<Bytes>, Option<PageStart>), Response> {
        if let Some(mut workspace) = self.workspace() {
            let (keys, position) =
                self.serial_page(&mut workspace, prefix, PageRequest { from: start.position, members: count as u32 });
            return Ok((keys, (position != 0).then_some(PageStart { position, scan: None })));
        }

        let page = self.visible_page(&start.scan.unwrap_or_else(|| scan_of(self.selected, prefix, count))).await?;
        Ok((page.keys, page.next.map(|scan| PageStart { position: 0, scan: Some(scan) })))
    }

    /// Reads a page of the sharded port without the keys of S3 buckets, unless the scan starts inside one. Clients that clear a
    /// cache delete whatever they have listed.
    async fn visible_page(&self, scan: &Scan) -> Result<Page, Failure> {
        let page = Scan { r: self.quorums.r, ..scan.clone() }.page(&*self.backend).await?;
        if is_s3_prefix(&scan.prefix) {
            return Ok(page);
        }

        let buckets = Box::pin(ExistingBuckets::tested_by(&page.keys, |name| self.is_bucket(name))).await?;
        Ok(buckets.remove_from(page))
    }

    async fn visible_keys(&self, walk: &mut Walk) -> Result<Option<Vec<Bytes>>, Failure> {
        walk.step(&*self.backend, |scan| async move { self.visible_page(&scan).await.map(|page| (page.keys, page.next)) }).await
    }

    /// Reads the bucket's key with the quorum of a scan, so that a listing needs no more peers than that. A token that may not
    /// read the key needs a majority.
    async fn is_bucket(&self, name: &str) -> Result<bool, Failure> {
        let key = Bytes::from(format!("{BUCKETS_ROOT}{name}"));
        if !self.backend.may(Action::Read(&key)) {
            return bucket_exists(&*self.backend, name, 0).await;
        }

        let read = Read { part: Part::SUMMARY, r: self.quorums.r, last_writer_wins: true, ..Read::of(key) };
        Ok(matches!(read.send(&*self.backend).await?, Lookup::Found(_)))
    }

    /// The number of keys. The sharded port counts up to `RESP_COUNTED_KEYS_MAX`, and beyond that adds up the partitions' sizes.
    pub(crate) async fn count_keys(&self) -> Result<usize, Response> {
        if let Some(mut workspace) = self.workspace() {
            workspace.sweep_with(usize::MAX);
            let all = workspace.dataset().headers(0..workspace.dataset().keys().len());
            let may_read = |name: &[u8]| self.backend.may(Action::Read(&self.selected.key(name)));
            return Ok(if may_read(b"") { all.len() } else { all.filter(|(name, _)| may_read(name)).count() });
        }

        let mut count = 0;
        let mut walk = Walk::of(Scan::of(self.selected.key(b"")));
        while count <= RESP_COUNTED_KEYS_MAX
            && let Some(keys) = self.visible_keys(&mut walk).await?
        {
            count += keys.len();
        }
        if walk.rest.is_none() {
            return Ok(count);
        }

        let unavailable = || ErrorCode::Unavailable.reply("no owner of some partitions has reported its number of keys; try again");
        let total = self.backend.cluster_keys(self.selected).await.ok_or_else(unavailable)?;
        Ok(count.max(usize::try_from(total).unwrap_or(usize::MAX)))
    }

    /// The name of a random key; `None` if the database has none that the user may read.
    pub(crate) async fn random_key(&self) -> Result<Option<Bytes>, Response> {
        if let Some(mut workspace) = self.workspace() {
            let keys = workspace.dataset().keys().clone();
            let start = random_index(self.runtime(), keys.len());
            let mut names = keys.range(start..keys.len()).chain(keys.range(0..start)).map(|(name, _)| name);
            let found =
                names.find(|name| self.backend.may(Action::Read(&self.selected.key(name))) && workspace.item(name).is_some());
            return Ok(found);
        }

        // This peer's replicas give a fair place to start. A scan then finds the live keys after it, whichever peers have them.
        let start = self.backend.sample_key(self.selected, self.runtime().random_fraction()).await;
        let mut window: Vec<Bytes> = Vec::new();
        for after in start.into_iter().chain([Bytes::new()]) {
            let mut walk = Walk::of(Scan { after, ..scan_of(self.selected, b"", WINDOW_KEYS) });
            while window.len() < WINDOW_KEYS
                && let Some(keys) = self.visible_keys(&mut walk).await?
            {
                window.extend(keys);
            }
        }

        // A window that has wrapped around a small database has some keys twice.
        window.truncate(WINDOW_KEYS);
        window.sort();
        window.dedup();
        Ok(window.get(random_index(self.runtime(), window.len())).map(|key| key.slice_ref(key_name(key))))
    }

    /// The keys of a page that the user may read, and the next cursor.
    fn serial_page(&self, workspace: &mut Workspace, prefix: &[u8], mut page: PageRequest) -> (Vec<Bytes>, u64) {
        let may_read = |key: &Bytes| self.backend.may(Action::Read(key));

        loop {
            let (names, last) = workspace.page(page, prefix);
            let keys = Vec::from_iter(names.iter().map(|name| self.selected.key(name)).filter(may_read));
            if last == u64::MAX || may_read(&self.selected.key(b"")) {
                return (keys, last.wrapping_add(1));
            }

            // A cursor reveals the hash of the key before it, so that must be one that the user may read.
            match keys.last().map(|key| member_position(key_name(key))) {
                Some(position) => return (keys, position + 1),
                None => page.from = last + 1,
            }
        }
    }
}

/// A scan of at least the keys whose names start with `name`, in pages of `count` keys.
fn scan_of(database: DatabaseId, name: &[u8], count: usize) -> Scan {
    // A reserved prefix would lead into another database.
    let length = if is_reserved_name(name) { INTERNAL_PREFIX.len() } else { name.len() };

    let mut prefix = database.key(&name[..length]);
    prefix.truncate(KEY_BYTES_MAX);
    Scan { page_keys: count as u32, ..Scan::of(prefix) }
}
