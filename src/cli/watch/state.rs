//! The file of `--state`: a cursor, and the times at which the consumer's keys expire.
//!
//! ```text
//! henge watch 1 prefix "user:"
//! base64 of (CRC-32C: 4 | a record as MessagePack), on a line for each page
//! ```
//! There may be millions of expiries, so a page appends only its own. The first record has all that came before it.

use crate::base::msgpack;
use crate::cli::{Exit, locked_file};
use crate::message::changes::Subject;
use crate::ops::{FollowedPage, Follower};
use crate::server::file_sync::sync_if_supported;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

const MAGIC: &str = "henge watch 1 ";
/// The file is rewritten once it has doubled, and has grown by at least this (bytes).
const GROWTH_BYTES_MIN: usize = 1 << 20;

/// An open and locked state file.
pub(super) struct StateFile {
    path: PathBuf,
    file: File,
    /// The bytes that may be appended before the next rewrite. There are none at first, since the last line may be torn.
    room: usize,
    is_resumed: bool,
}

#[derive(Serialize, Deserialize)]
struct Record {
    cursor: Bytes,
    /// Unix milliseconds; `None` if the key no longer expires.
    expiries: Vec<(Bytes, Option<u64>)>,
}

#[derive(Debug, thiserror::Error)]
enum StateError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("another `henge watch` is using it, or a command that one has started")]
    InUse,
    #[error("it is not a state file of `henge watch`; choose another name")]
    Foreign,
    #[error("it belongs to the {0}; choose another name")]
    OtherSubject(String),
    #[error("line {0} is damaged; remove the file to start again with a reset")]
    Damaged(usize),
}

impl StateFile {
    /// Moves a new follower to the saved position. A missing or empty file has none. Changes nothing in an existing file.
    pub(super) fn open(path: &Path, follower: &mut Follower) -> Result<StateFile, Exit> {
        let mut open = || -> Result<StateFile, StateError> {
            // `OutputFile` would take "-" for standard output.
            let path = std::path::absolute(path)?;
            let file = lock(&path)?;
            restore(&file, follower)?;
            let is_resumed = file.metadata()?.len() > 0;
            Ok(StateFile { path, file, room: 0, is_resumed })
        };
        open().map_err(|error| {
            let code = if matches!(error, StateError::Damaged(_)) { Exit::DAMAGED } else { Exit::USAGE };
            Exit::new(code, format!("cannot use state file {}: {error}", path.display()))
        })
    }

    /// True if an earlier run has saved a page.
    pub(super) fn is_resumed(&self) -> bool {
        self.is_resumed
    }

    /// A descriptor through which the processes that start while it is open share the lock.
    pub(super) fn inheritable_lock(&self) -> io::Result<OwnedFd> {
        Ok(rustix::io::dup(&self.file)?)
    }

    /// Takes the lock back from those processes. One of them may be a server that the command has started.
    pub(super) fn reclaim_lock(&mut self) -> io::Result<()> {
        self.file.unlock()?;
        self.file = lock(&self.path).map_err(|error| io::Error::other(format!("{}: {error}", self.path.display())))?;
        Ok(())
    }

    /// Saves the position after a page, which `follower` has returned last.
    ///
    /// It syncs, because a cursor from before the previous page does not name all keys that the consumer may have changed.
    pub(super) fn save(&mut self, page: &FollowedPage, follower: &Follower) -> Result<(), Exit> {
        let expiries =
            page.events.iter().map(|(key, found)| (key.clone(), found.as_ref().and_then(|found| found.expires_at().unix_ms())));
        let line = Record { cursor: page.cursor.clone(), expiries: expiries.collect() }.encode();

        // An empty cursor also drops all expiries.
        let saved = if line.len() <= self.room && !page.cursor.is_empty() { self.append(&line) } else { self.rewrite(follower) };
        saved.map_err(|error| Exit::new(Exit::REFUSED, format!("cannot write state file {}: {error}", self.path.display())))
    }

    fn append(&mut self, line: &str) -> io::Result<()> {
        self.room -= line.len();
        self.file.write_all(line.as_bytes())?;
        sync_if_supported(&self.file)
    }

    fn rewrite(&mut self, follower: &Follower) -> io::Result<()> {
        let expiries = follower.refreshes().map(|(key, expiry_ms)| (key.clone(), Some(expiry_ms))).collect();
        let text = header_of(&follower.request.subject) + &Record { cursor: follower.request.cursor.clone(), expiries }.encode();

        self.file = locked_file::replace(&self.path, text.as_bytes())?;
        self.room = text.len().max(GROWTH_BYTES_MIN);
        Ok(())
    }
}

impl Record {
    fn encode(&self) -> String {
        let body = msgpack::encode(self);
        STANDARD.encode([&crc32c::crc32c(&body).to_be_bytes()[..], &body[..]].concat()) + "\n"
    }

    fn decode(line: &[u8]) -> Option<Record> {
        let bytes = STANDARD.decode(line.strip_suffix(b"\n")?).ok()?;
        let (checksum, body) = bytes.split_first_chunk()?;
        if u32::from_be_bytes(*checksum) != crc32c::crc32c(body) {
            return None;
        }
        msgpack::decode(body).ok()
    }
}

fn lock(path: &Path) -> Result<File, StateError> {
    locked_file::lock(path)?.ok_or(StateError::InUse)
}

fn restore(mut file: &File, follower: &mut Follower) -> Result<(), StateError> {
    // A wrong name may be that of a huge file.
    let mut text = Vec::new();
    if file.take(MAGIC.len() as u64).read_to_end(&mut text)? == 0 {
        return Ok(());
    }
    if text != MAGIC.as_bytes() {
        return Err(StateError::Foreign);
    }
    file.read_to_end(&mut text)?;

    let lines = Vec::from_iter(text.split_inclusive(|byte| *byte == b'\n'));
    let [header, _, ..] = lines[..] else { return Err(StateError::Damaged(1)) };
    if header != header_of(&follower.request.subject).as_bytes() {
        return Err(StateError::OtherSubject(String::from_utf8_lossy(header[MAGIC.len()..].trim_ascii_end()).into_owned()));
    }

    for (line, number) in lines[1..].iter().zip(2..) {
        let Some(Record { cursor, expiries }) = Record::decode(line) else {
            // A crash can cut the last append short, or leave zeros in it. The first record is never appended.
            let is_torn = number == lines.len() && number > 2 && (!line.ends_with(b"\n") || line.contains(&0));
            return if is_torn { Ok(()) } else { Err(StateError::Damaged(number)) };
        };
        follower.request.cursor = cursor;
        expiries.iter().for_each(|(key, expiry_ms)| follower.refresh_at(key, *expiry_ms));
    }
    Ok(())
}

fn header_of(subject: &Subject) -> String {
    let kind = if matches!(subject, Subject::Key(_)) { "key" } else { "prefix" };
    format!("{MAGIC}{kind} \"{}\"\n", subject.as_bytes().escape_ascii())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn follower() -> Follower {
        Follower::new(Subject::Prefix("a".into()))
    }

    fn line(cursor: &'static str, key: &'static str, expiry_ms: Option<u64>) -> String {
        Record { cursor: cursor.into(), expiries: vec![(key.into(), expiry_ms)] }.encode()
    }

    /// The cursor and the number of expiries, or the exit code.
    fn restored(text: &str) -> Result<(Bytes, usize), u8> {
        let path = std::env::temp_dir().join(format!("henge-watch-{:x}", rand::random::<u64>()));
        fs::write(&path, text).unwrap();
        let mut follower = follower();
        let opened = StateFile::open(&path, &mut follower);
        assert_eq!(fs::read_to_string(&path).unwrap(), text);
        fs::remove_file(path).unwrap();
        opened.map(|_| (follower.request.cursor.clone(), follower.refreshes().len())).map_err(|exit| exit.code)
    }

    #[test]
    fn a_torn_append_is_dropped_and_any_other_damage_is_refused() {
        let start = header_of(&follower().request.subject) + &line("one", "a1", Some(7));
        let last = line("two", "a1", None);
        assert_eq!(restored(""), Ok(("".into(), 0)));
        assert_eq!(restored(&format!("{start}{last}")), Ok(("two".into(), 0)));

        for length in 0..last.len() {
            assert_eq!(restored(&format!("{start}{}", &last[..length])), Ok(("one".into(), 1)));
        }
        assert_eq!(restored(&format!("{start}\0\0{}", &last[2..])), Ok(("one".into(), 1)));

        assert_eq!(restored(&format!("{start}AAAA{}", &last[4..])), Err(Exit::DAMAGED));
        assert_eq!(restored(&format!("{start}\0\0{}{last}", &last[2..])), Err(Exit::DAMAGED));
        for length in 1..start.len() {
            assert!(restored(&start[..length]).is_err(), "{length}");
        }
    }

    #[test]
    fn the_file_stays_small_and_locked_across_rewrites() {
        let path = std::env::temp_dir().join(format!("henge-watch-{:x}", rand::random::<u64>()));
        let mut saved = follower();
        let mut state = StateFile::open(&path, &mut saved).unwrap();
        saved.refresh_at(b"a1", Some(7));
        for number in 0..12 {
            let cursor = Bytes::from(vec![number; GROWTH_BYTES_MIN / 5]);
            saved.request.cursor = cursor.clone();
            state.save(&FollowedPage { cursor, ..FollowedPage::default() }, &saved).unwrap();
            assert!(fs::metadata(&path).unwrap().len() < 2 * GROWTH_BYTES_MIN as u64);
            assert!(matches!(lock(&path), Err(StateError::InUse)));
        }

        let mut resumed = follower();
        restore(&File::open(&path).unwrap(), &mut resumed).unwrap();
        assert!(resumed.request == saved.request && resumed.refreshes().eq(saved.refreshes()));
        fs::remove_file(path).unwrap();
    }
}
