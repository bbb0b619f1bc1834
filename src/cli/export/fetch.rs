//! Reads the values of keys, concurrently but in order.

use super::super::load_input::RECORD_BYTES_MAX;
use super::super::transfer::download_whole;
use super::loss::{self, Inspection, Loss};
use super::{Format, commands, line};
use crate::cli::key_filter::KeyFilter;
use crate::cli::read_ahead::{self, spawned};
use crate::client::Client;
use crate::limits::{DOCUMENT_BYTES_MAX, DOCUMENT_LEAVES_MAX, RESP_COMMAND_BYTES_MAX};
use crate::message::{Failure, Manifest, Quorum, Value, key_name};
use crate::ops::{self, Consistency, Read, Retry, Walk, replace};
use crate::system::SystemRuntime;
use crate::vclock::{KeyType, Path};
use bytes::Bytes;
use futures_util::{Stream, TryStreamExt};

/// Maximum concurrent reads. Each may return a megabyte, so this also bounds memory.
const READS_MAX: usize = 32;
/// An inspection waits for every live peer, so a stalled one must not hold it up for long.
const INSPECTION_DEADLINE_MS: u32 = 1_000;
const INSPECTION_ATTEMPTS_MAX: u32 = 3;

/// The result for one key.
pub(super) struct Exported {
    pub(super) key: Bytes,
    /// Empty if the key is omitted, or was deleted after it was listed.
    pub(super) line: Vec<u8>,
    pub(super) losses: Vec<Loss>,
    /// True if the value may have losses that were not looked for.
    pub(super) is_uninspected: bool,
    /// A large string, whose data is read only when it is next, so that one is in memory at a time.
    pub(super) large_string: Option<LargeString>,
}

/// An object that GET can return.
pub(super) struct LargeString {
    pub(super) object: Manifest,
    pub(super) expiry_ms: u64,
}

#[derive(Clone)]
pub(super) struct Fetcher {
    pub(super) client: Client,
    pub(super) filter: KeyFilter,
    pub(super) r: Quorum,
    /// The retries of each request.
    pub(super) retry: Retry,
    pub(super) format: Format,
    pub(super) inspects: bool,
}

impl Exported {
    /// A key without a line.
    pub(super) fn new(key: Bytes) -> Exported {
        Exported { key, line: Vec::new(), losses: Vec::new(), is_uninspected: false, large_string: None }
    }

    /// Sets the line and the losses, from the key's newest value and its first expiry.
    pub(super) fn fill(
        &mut self,
        value: Option<&Value>,
        has_siblings: bool,
        mut expiry_ms: u64,
        inspection: Option<Inspection>,
        format: Format,
    ) {
        let object = value.and_then(Manifest::of);
        let is_exportable = |object: &Manifest| format == Format::Resp && object.length <= RESP_COMMAND_BYTES_MAX as u64;
        let Some(value) = value.filter(|_| object.as_ref().is_none_or(is_exportable)) else {
            return self.losses.push(Loss::LargeObject);
        };

        if has_siblings {
            self.losses.push(Loss::Siblings);
        }
        if matches!(value, Value::Typed(typed) if typed.has_attributes()) {
            self.losses.push(Loss::S3Metadata);
        }
        if let Some(inspection) = inspection {
            self.losses.extend(inspection.losses);
            expiry_ms = inspection.latest_expiry_ms.unwrap_or(expiry_ms);
        }

        if format == Format::Resp {
            if matches!(value.key_type(), KeyType::Document | KeyType::Mixed) {
                self.losses.push(Loss::Document);
            }
            match object {
                Some(object) => self.large_string = Some(LargeString { object, expiry_ms }),
                None => self.line = commands::of_value(key_name(&self.key), value, expiry_ms),
            }
            return;
        }

        let exceeds_limit = match value {
            Value::Json(json) => {
                // A leaf takes at least two bytes.
                let is_large = json.len() > DOCUMENT_BYTES_MAX.min(2 * DOCUMENT_LEAVES_MAX);
                is_large && replace::leaves_of_long_text(json, &Path::ROOT).is_err()
            }
            Value::Counter(digits) => String::from_utf8_lossy(digits).parse::<i64>().is_err(),
            Value::Set(members) => replace::check_set(&Vec::from_iter(members.iter())).is_err(),
            Value::Bytes(_) | Value::Typed(_) => false,
        };

        self.line = line::encode(&self.key, value, expiry_ms);
        if exceeds_limit || self.line.len() > RECORD_BYTES_MAX {
            self.losses.push(Loss::Oversized);
        }
    }
}

impl Fetcher {
    /// The selected keys, in order.
    pub(super) fn all(&self) -> impl Stream<Item = Result<Exported, Failure>> {
        let keys = read_ahead::keys(&self.client, Walk::retrying(self.filter.scan(self.r), self.retry.clone()));
        keys.map_ok(|key| spawned(self.clone().export(key))).try_buffered(READS_MAX).and_then(|exported| self.complete(exported))
    }

    async fn export(self, key: Bytes) -> Result<Exported, Failure> {
        let read = Read { r: self.r, consistency: Consistency::Strict, last_writer_wins: true, ..Read::of(key.clone()) };
        let mut exported = Exported::new(key);
        let lookup = self.retry.clone().run(&SystemRuntime, || read.send(&self.client)).await?;
        let Some(found) = lookup.into_found() else {
            // The newest sibling may have expired.
            let read = Read { last_writer_wins: false, ..read };
            let lookup = self.retry.clone().run(&SystemRuntime, || read.send(&self.client)).await?;
            if lookup.into_found().is_some() {
                exported.losses.push(Loss::Siblings);
            }
            return Ok(exported);
        };

        let mut inspection = None;
        if let Some(value) = found.value.as_ref().filter(|_| loss::needs_inspection(&found)) {
            inspection = self.inspect(&exported.key, value).await;
            exported.is_uninspected = inspection.is_none();
        }
        exported.fill(found.value.as_ref(), found.hidden > 0, found.expiry_ms, inspection, self.format);
        Ok(exported)
    }

    /// Downloads a large string.
    async fn complete(&self, mut exported: Exported) -> Result<Exported, Failure> {
        let mut retry = self.retry.clone();
        while let Some(LargeString { object, expiry_ms }) = exported.large_string.take() {
            match download_whole(&self.client, &exported.key, object).await {
                Ok(data) => exported.line = commands::of_value(key_name(&exported.key), &Value::Bytes(data), expiry_ms),
                // It may have been replaced meanwhile.
                Err(failure) => {
                    retry.after(&SystemRuntime, failure).await?;
                    exported = self.clone().export(exported.key).await?;
                }
            }
        }
        Ok(exported)
    }

    async fn inspect(&self, key: &Bytes, value: &Value) -> Option<Inspection> {
        if !self.inspects {
            return None;
        }
        for _ in 0..INSPECTION_ATTEMPTS_MAX {
            if let Ok(explained) = ops::explain(&self.client, key.clone(), String::new(), INSPECTION_DEADLINE_MS).await
                && !explained.versions.is_empty()
            {
                return Inspection::of(value, &explained);
            }
        }
        None
    }
}
