//! SCAN, KEYS and DBSIZE.

use crate::base::concurrent::for_each_concurrent;
use crate::limits::{RESP_CONCURRENT_KEYS, RESP_RESPONSE_BYTES_MAX, SCAN_PAGE_KEYS_MAX};
use crate::message::key_name;
use crate::ops::redis::arguments::parse_integer;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::execution::scan::PageStart;
use crate::ops::redis::glob::Pattern;
use crate::ops::redis::reply_budget::cover;
use crate::ops::redis::response::{CommandResult, Response, name_reply, response_too_large, syntax_error};
use crate::ops::{Backend, Runtime};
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
    let (keys, next) = db.page_at_cursor(cursor, &scan.prefix(), scan.count).await?;

    let mut keys = scan.filter(db.runtime(), keys).await;
    if let Some(kind) = &scan.kind {
        keys = filter_by_type(db, keys, kind).await?;
    }

    let keys = keys.iter().map(name_reply).collect();
    Ok(Response::Array(vec![Response::Bulk(next.to_string().into()), Response::Array(keys)]))
}

/// Filters keys by value type.
async fn filter_by_type(db: &Database<impl RedisBackend>, keys: Vec<Bytes>, kind: &[u8]) -> Result<Vec<Bytes>, Response> {
    let mut selected = vec![false; keys.len()];
    let mut failure = None;
    for_each_concurrent(RESP_CONCURRENT_KEYS, keys.iter().map(|key| db.type_name(key)), |number, found| {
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
    let mut start = PageStart::default();

    loop {
        // Any number of clients may wait here, so the page must not have been fetched yet.
        cover(&*db.backend, bytes + db.page_bytes(scan.count)).await;
        let (page, next) = db.list_page(&scan.prefix(), scan.count, start).await?;
        let page = scan.filter(db.runtime(), page).await;

        // The names of a page share one buffer, since an allocation for each would double their memory.
        let mut names = Bytes::from(Vec::from_iter(page.iter().map(|key| key_name(key))).concat());
        let page_bytes = names.len() + page.len() * size_of::<Response>();
        // The vector of all keys is copied whenever it doubles.
        db.claim(page_bytes + page.len() * size_of::<Response>())?;
        bytes += page_bytes;
        keys.extend(page.iter().map(|key| Response::Bulk(names.split_to(key_name(key).len()))));
        if bytes > RESP_RESPONSE_BYTES_MAX {
            return Err(response_too_large("use SCAN"));
        }

        let Some(next) = next else { return Ok(Response::Array(keys)) };
        start = next;
    }
}

/// `DBSIZE`.
pub(crate) async fn dbsize(db: &Database<impl RedisBackend>, _: &[Bytes]) -> CommandResult {
    db.count_keys().await.map(Response::count)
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
