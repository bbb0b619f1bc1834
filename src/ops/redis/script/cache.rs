//! The scripts that a peer knows by their digests. Clients send a script again after `-NOSCRIPT`, so none is stored on disk.

use crate::broken::mutant;
use crate::limits::{RESP_SCRIPT_BYTES_MAX, RESP_SCRIPT_CACHE_BYTES_MAX};
use crate::ops::redis::response::Response;
use aws_lc_rs::digest::{Digest, SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// Approximate memory of an entry, besides its source.
const OVERHEAD_BYTES: usize = 256;
/// The length of a SHA-1 in hex.
const DIGEST_BYTES: usize = 40;
pub(super) const SCRIPT_CHUNK_NAME: &str = "@user_script";
pub(super) const LIBRARY_CHUNK_NAME: &str = "@user_function";

/// A script, ready to be compiled.
pub(in crate::ops::redis) struct Script {
    /// In lower-case hex.
    pub sha1: String,
    /// Identifies the script in an interpreter. With SHA-1, a collision could replace the script of another client.
    pub sha256: Digest,
    pub original: Box<[u8]>,
    /// The length of its `#!` line, or 0.
    header: usize,
    /// True once it has compiled within the time of the light lane.
    pub compiles_quickly: AtomicBool,
    /// False if its first line has the flag `no-writes`.
    pub may_write: bool,
    pub names_publish: bool,
    /// True for the source of a function library, which is never in the cache.
    pub is_library: bool,
}

/// Evicts the least recently used script.
#[derive(Default)]
pub(in crate::ops::redis) struct Cache {
    /// The scripts by digest, each with the time of its last use.
    scripts: BTreeMap<String, (Arc<Script>, u64)>,
    by_use: BTreeMap<u64, Arc<Script>>,
    uses: u64,
    bytes: usize,
    /// Rises with each flush in the cluster; see `sharing`.
    epoch: u64,
}

pub(super) fn is_digest(text: &[u8]) -> bool {
    text.len() == DIGEST_BYTES && text.iter().all(u8::is_ascii_hexdigit)
}

fn to_lowercase_digest(sha1: &[u8]) -> Option<[u8; DIGEST_BYTES]> {
    let mut digest: [u8; DIGEST_BYTES] = sha1.try_into().ok()?;
    digest.make_ascii_lowercase();
    Some(digest)
}

pub(super) fn sha1_hex(bytes: &[u8]) -> String {
    format!("{:x}", Bytes::copy_from_slice(digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes).as_ref()))
}

pub(super) fn names_publish(source: &[u8]) -> bool {
    const NAME: &[u8] = b"publish";
    memchr::memchr2_iter(b'p', b'P', source)
        .any(|at| source.get(at..at + NAME.len()).is_some_and(|word| word.eq_ignore_ascii_case(NAME)))
}

impl Script {
    pub fn new(original: &[u8]) -> Result<Script, Response> {
        if original.len() > RESP_SCRIPT_BYTES_MAX {
            return Err(Response::error(format!("a script must be at most {RESP_SCRIPT_BYTES_MAX} bytes")));
        }

        let mut script = Script::unchecked(original, false);
        if script.header > 0 {
            script.may_write = allows_writes(&String::from_utf8_lossy(&original[2..script.header]))?;
        }
        Ok(script)
    }

    /// The source of a function library. The caller checks its size and its first line.
    pub(super) fn of_library(original: &[u8]) -> Script {
        Script::unchecked(original, true)
    }

    fn unchecked(original: &[u8], is_library: bool) -> Script {
        Script {
            sha1: sha1_hex(original),
            sha256: digest(&SHA256, original),
            original: original.into(),
            header: if original.starts_with(b"#!") { memchr::memchr(b'\n', original).unwrap_or(original.len()) } else { 0 },
            compiles_quickly: AtomicBool::new(false),
            may_write: true,
            names_publish: names_publish(original),
            is_library,
        }
    }

    /// The name of the source in Lua's messages.
    pub(super) fn chunk_name(&self) -> &'static str {
        if self.is_library { LIBRARY_CHUNK_NAME } else { SCRIPT_CHUNK_NAME }
    }

    /// The source without its `#!` line.
    pub fn code(&self) -> &[u8] {
        &self.original[self.header..]
    }

    fn bytes(&self) -> usize {
        OVERHEAD_BYTES + self.original.len()
    }
}

/// Parses `lua [flags=FLAG,…]`. The other flags concern states that a peer is never in.
fn allows_writes(header: &str) -> Result<bool, Response> {
    let mut words = header.split_ascii_whitespace();
    if words.next() != Some("lua") {
        return Err(Response::invalid(format!("Unexpected engine in script shebang: #!{header:.64}")));
    }

    let mut may_write = true;
    for word in words {
        let flags = word.strip_prefix("flags=");
        for flag in flags.ok_or_else(|| Response::invalid(format!("Unknown lua shebang option: {word:.64}")))?.split(',') {
            match flag {
                "no-writes" => may_write = false,
                "" | "allow-oom" | "allow-stale" | "no-cluster" | "allow-cross-slot-keys" => {}
                _ => return Err(Response::invalid(format!("Unexpected flag in script shebang: {flag:.64}"))),
            }
        }
    }
    Ok(may_write)
}

impl Cache {
    pub(super) fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Empties the cache. The clock puts the new epoch above those of earlier flushes that this peer has not heard of.
    pub(super) fn flush(&mut self, wall_ms: u64) {
        *self = Cache { epoch: wall_ms.max(self.epoch.saturating_add(1)), ..Cache::default() };
    }

    /// Empties the cache if another peer's epoch shows a later flush.
    pub(super) fn advance_to(&mut self, epoch: u64) {
        mutant!(ScriptFlushStaysLocal, return);
        if epoch > self.epoch {
            *self = Cache { epoch, ..Cache::default() };
        }
    }

    /// Like [`Cache::get`], but does not count as a use.
    pub(super) fn contains(&self, sha1: &[u8]) -> bool {
        let Some(sha1) = to_lowercase_digest(sha1) else { return false };
        std::str::from_utf8(&sha1).is_ok_and(|sha1| self.scripts.contains_key(sha1))
    }

    /// `sha1` may be in either case.
    pub(super) fn get(&mut self, sha1: &[u8]) -> Option<Arc<Script>> {
        let sha1 = to_lowercase_digest(sha1)?;
        let (script, last_use) = self.scripts.get_mut(std::str::from_utf8(&sha1).ok()?)?;
        self.uses += 1;
        self.by_use.remove(&std::mem::replace(last_use, self.uses));
        self.by_use.insert(self.uses, script.clone());
        Some(script.clone())
    }

    /// Spares another script with the same digest.
    pub(super) fn remove(&mut self, script: &Script) {
        if let Some((known, last_use)) = self.scripts.get(&script.sha1)
            && known.original == script.original
        {
            self.by_use.remove(last_use);
            self.scripts.remove(&script.sha1);
            self.bytes -= script.bytes();
        }
    }

    /// Keeps a known script with the same digest, so that a collision cannot replace another client's.
    pub(super) fn insert(&mut self, script: Arc<Script>) {
        if self.scripts.contains_key(&script.sha1) {
            return;
        }

        self.uses += 1;
        self.bytes += script.bytes();
        self.scripts.insert(script.sha1.clone(), (script.clone(), self.uses));
        self.by_use.insert(self.uses, script);

        while self.bytes > RESP_SCRIPT_CACHE_BYTES_MAX
            && let Some((_, oldest)) = self.by_use.pop_first()
        {
            self.scripts.remove(&oldest.sha1);
            self.bytes -= oldest.bytes();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn least_recently_used_scripts_make_room() {
        let script = |number: usize| Arc::new(Script::new(format!("return {number} --{:10000}", "").as_bytes()).unwrap());
        let (mut cache, [used, unused]) = (Cache::default(), [0, 1].map(script));
        for number in 0..RESP_SCRIPT_CACHE_BYTES_MAX / 10_000 {
            cache.insert(script(number));
            assert!(cache.get(used.sha1.to_uppercase().as_bytes()).is_some() && cache.bytes <= RESP_SCRIPT_CACHE_BYTES_MAX);
        }
        assert!(cache.get(unused.sha1.as_bytes()).is_none());
        assert_eq!(cache.scripts.len(), cache.by_use.len());
    }
}
