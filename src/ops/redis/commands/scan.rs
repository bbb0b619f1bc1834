//! SCAN, KEYS and DBSIZE. They list keys in order from a read quorum of each partition. The copy of a serial database lists them
//! in the order of their hashes, as HSCAN does, so its cursors have no state.

use super::keys::type_name;
use crate::auth::Action;
use crate::concurrent::for_each_concurrent;
use crate::limits::{KEY_BYTES_MAX, RESP_CONCURRENT_KEYS};
use crate::limits::{RESP_COUNTED_KEYS_MAX, RESP_RESPONSE_BYTES_MAX, SCAN_PAGE_KEYS_MAX};
use crate::message::{DatabaseId, INTERNAL_PREFIX, RequestError, is_reserved_name, key_name};
use crate::ops::Backend;
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::glob::Pattern;
use crate::ops::redis::reply_budget::cover;
use crate::ops::redis::response::{CommandResult, Response, name_reply, response_too_large, syntax_error};
use crate::ops::{Page, Runtime, Scan};
use crate::vclock::{PageRequest, member_position};
use bytes::Bytes;

/// Default SCAN page size. Every page queries all partitions, so small pages are inefficient.
pub(super) const COUNT_DEFAULT: usize = 100;

struct ScanOptions {
    pattern: Option<Pattern>,
    count: usize,
    kind: Option<Vec<u8>>,
}

impl ScanOptions {
    fn parse(mut options: &[Bytes]) -> Result<ScanOptions, Response> {
        let mut scan = ScanOptions { pattern: None, count: COUNT_DEFAULT, kind: None };
        while let [option, value, rest @ ..] = options {
            options = rest;
            match &option.to_ascii_uppercase()[..] {
                b"MATCH" => scan.pattern = Some(Pattern::new(value)?),
                b"TYPE" => scan.kind = Some(value.to_ascii_lowercase()),
                b"COUNT" => scan.count = parse_count(value)?.min(SCAN_PAGE_KEYS_MAX),
                _ => return Err(syntax_error()),
            }
        }

        if options.is_empty() { Ok(scan) } else { Err(syntax_error()) }
    }

    fn prefix(&self) -> Bytes {
        self.pattern.as_ref().map(|pattern| Bytes::copy_from_slice(pattern.literal_prefix())).unwrap_or_default()
    }

    fn scan_after(&self, database: DatabaseId, after: Bytes) -> Scan {
        let name = self.prefix();
        // The pattern still filters the keys of a shorter prefix. A reserved one would lead into another database.
        let length = if is_reserved_name(&name) { INTERNAL_PREFIX.len() } else { name.len() };

        let mut prefix = database.key(&name[..length]);
        prefix.truncate(KEY_BYTES_MAX);
        Scan { after, page_keys: self.count as u32, ..Scan::of(prefix) }
    }

    async fn filter(&self, runtime: &impl Runtime, keys: Vec<Bytes>) -> Vec<Bytes> {
        match &self.pattern {
            Some(pattern) => pattern.filter(runtime, keys, |key| key_name(key)).await,
            None => keys,
        }
    }
}

/// The argument of COUNT.
pub(super) fn parse_count(arg: &[u8]) -> Result<usize, Response> {
    usize::try_from(parse_integer(arg)?).ok().filter(|count| *count > 0).ok_or_else(syntax_error)
}

/// A cursor of SCAN, HSCAN or SSCAN. Unlike other integers it may have a sign or leading zeros, or be empty, as in Redis.
pub(super) fn parse_cursor(arg: &[u8]) -> Result<u64, Response> {
    let number = if arg.is_empty() { Some(0) } else { std::str::from_utf8(arg).ok().and_then(|text| text.parse::<i128>().ok()) };
    number.and_then(|number| number.try_into().ok()).ok_or_else(|| Response::invalid("invalid cursor"))
}

/// `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`.
pub(crate) async fn scan(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let cursor = parse_cursor(&args[1])?;
    let scan = ScanOptions::parse(&args[2..])?;
    let (keys, next) = next_page(db, &scan, cursor).await?;

    let mut keys = scan.filter(db.runtime(), keys).await;
    if let Some(kind) = &scan.kind {
        keys = filter_by_type(db, keys, kind).await?;
    }

    let keys = keys.iter().map(name_reply).collect();
    Ok(Response::Array(vec![Response::Bulk(next.to_string().into()), Response::Array(keys)]))
}

/// The keys at a cursor, and the next cursor.
async fn next_page(db: &Database<impl RedisBackend>, scan: &ScanOptions, cursor: u64) -> Result<(Vec<Bytes>, u64), Response> {
    if let Some(page) = serial_page(db, scan, PageRequest { from: cursor, members: scan.count as u32 }) {
        return Ok(page);
    }

    let after = match cursor {
        0 => Bytes::new(),
        _ => db.listener.reads.cursors().resume_key(db.backend.user(), cursor).ok_or_else(|| {
            Response::error(
                "invalid cursor: it has expired, predates a restart or belongs to another peer or token; restart the scan at 0 \
                     and stay on one peer",
            )
        })?,
    };

    if cursor != 0 && DatabaseId::of(&after) != db.selected {
        return Err(Response::error("invalid cursor: it belongs to another database"));
    }

    let page = fetch_page(db, &scan.scan_after(db.selected, after)).await?;
    let next = if let Some(next) = page.next {
        db.listener.reads.cursors().advance(db.backend.user(), cursor, next.after)
    } else {
        db.listener.reads.cursors().finish(db.backend.user(), cursor);
        0
    };
    Ok((page.keys, next))
}

/// The keys of a page that the user may read, and the next cursor. `None` outside a serial database.
fn serial_page(db: &Database<impl RedisBackend>, scan: &ScanOptions, mut page: PageRequest) -> Option<(Vec<Bytes>, u64)> {
    let mut workspace = db.workspace()?;
    let prefix = scan.prefix();
    let may_read = |key: &Bytes| db.backend.may(Action::Read(key));

    loop {
        let (names, last) = workspace.page(page, &prefix);
        let keys = Vec::from_iter(names.iter().map(|name| db.selected.key(name)).filter(may_read));
        if last == u64::MAX || may_read(&db.selected.key(b"")) {
            return Some((keys, last.wrapping_add(1)));
        }

        // A cursor reveals the hash of the key before it, so that must be one that the user may read.
        match keys.last().map(|key| member_position(key_name(key))) {
            Some(position) => return Some((keys, position + 1)),
            None => page.from = last + 1,
        }
    }
}

/// Filters keys by value type.
async fn filter_by_type(db: &Database<impl RedisBackend>, keys: Vec<Bytes>, kind: &[u8]) -> Result<Vec<Bytes>, Response> {
    let mut selected = vec![false; keys.len()];
    let mut failure = None;
    for_each_concurrent(RESP_CONCURRENT_KEYS, keys.iter().map(|key| type_name(db, key)), |number, found| {
        match found {
            Ok(found) => selected[number] = found.as_bytes() == kind,
            Err(error) => failure = Some(error),
        }
        failure.is_none()
    })
    .await;

    let mut selected = selected.into_iter();
    match failure {
        Some(error) => Err(error),
        None => Ok(keys.into_iter().filter(|_| selected.next() == Some(true)).collect()),
    }
}

/// `KEYS pattern`.
pub(crate) async fn keys(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let scan = ScanOptions { pattern: Some(Pattern::new(&args[1])?), count: SCAN_PAGE_KEYS_MAX, kind: None };
    let mut keys = Vec::new();
    let mut bytes = 0;
    let mut page = match serial_page(db, &scan, PageRequest { from: 0, members: u32::MAX }) {
        Some((keys, _)) => Page { keys, next: None },
        None => fetch_page(db, &scan.scan_after(db.selected, Bytes::new())).await?,
    };

    loop {
        for key in scan.filter(db.runtime(), page.keys).await {
            // Include the per-element memory overhead.
            bytes += key.len() + size_of::<Response>();
            keys.push(name_reply(&key));
        }
        if bytes > RESP_RESPONSE_BYTES_MAX {
            return Err(response_too_large("use SCAN"));
        }

        let Some(next) = page.next else { return Ok(Response::Array(keys)) };
        cover(&*db.backend, bytes).await;
        page = fetch_page(db, &next).await?;
    }
}

/// `DBSIZE`: counts up to `RESP_COUNTED_KEYS_MAX` keys, and beyond that adds up the sizes of the partitions.
pub(crate) async fn dbsize(db: &Database<impl RedisBackend>, _: &[Bytes]) -> CommandResult {
    if let Some(mut workspace) = db.workspace() {
        workspace.sweep();
        let keys = workspace.dataset().keys();
        let may_read = |name: &[u8]| db.backend.may(Action::Read(&db.selected.key(name)));
        return Ok(Response::count(if may_read(b"") {
            keys.len()
        } else {
            keys.iter().filter(|(name, _)| may_read(name)).count()
        }));
    }

    let mut count = 0;
    let mut scan = Scan::of(db.selected.key(b""));
    while count <= RESP_COUNTED_KEYS_MAX {
        let page = fetch_page(db, &scan).await?;
        count += page.keys.len();
        let Some(next) = page.next else { return Ok(Response::count(count)) };
        scan = next;
    }

    let unavailable = || ErrorCode::Unavailable.reply("no owner of some partitions has reported its number of keys; try again");
    let total = db.backend.cluster_keys(db.selected).await.ok_or_else(unavailable)?;
    Ok(Response::count(count.max(usize::try_from(total).unwrap_or(usize::MAX))))
}

pub(super) async fn fetch_page(db: &Database<impl RedisBackend>, scan: &Scan) -> Result<Page, Response> {
    let scan = Scan { r: db.quorums.r, ..scan.clone() };
    Ok(scan.page(&*db.backend).await.map_err(RequestError::from)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<ScanOptions, Response> {
        ScanOptions::parse(&text.split_whitespace().map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect::<Vec<_>>())
    }

    #[test]
    fn options_of_scan_are_understood_and_bounded() {
        let scan = parse("match user:* COUNT 20 type STRING").unwrap();
        assert_eq!((scan.prefix(), scan.count, scan.kind), ("user:".into(), 20, Some(b"string".to_vec())));
        assert_eq!(parse("").unwrap().count, COUNT_DEFAULT);
        assert_eq!(parse("COUNT 1000000").unwrap().count, SCAN_PAGE_KEYS_MAX);
        for invalid in ["COUNT 0", "COUNT -1", "COUNT x", "COUNT", "MATCH", "what 1"] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }
}
