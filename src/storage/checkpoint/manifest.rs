//! The manifest lists the current checkpoint files and the LSN that each reflects.
//!
//! ```text
//! images  per part: part varint (0: the tables, n: partition n − 1) · file number u64 (0: no file, the part is empty)
//!         · file size varint · header LSN varint · reflected LSN varint
//! ```
//! A file's reflected LSN advances past the LSN in its header for as long as its part is unmodified.
//!
//! The manifest has two copies, written in sequence; the newer intact one wins. Every file that either copy lists exists, because a
//! file is removed only after both copies have durably dropped it. If the copies differ at startup, they are made equal before
//! anything is removed.

use super::file::{BadFile, FileKind, Header, Writer, block, corrupt, read_file};
use super::{CHECKPOINT_DIR, MANIFEST_PATHS};
use crate::message::Lsn;
use crate::storage::io::disk::{Disk, Mode, Reason};
use crate::storage::io::fields::{Reader, put_varint};
use bytes::{BufMut, Bytes};
use std::collections::BTreeMap;

/// The unit of checkpointing.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(in crate::storage) enum Part {
    /// Store-wide state that belongs to no partition.
    Global,
    /// A partition.
    Partition(u16),
}

/// A manifest entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(in crate::storage) struct ManifestEntry {
    /// The file number; 0 if the part has no state and so no file.
    pub number: u64,
    /// The size of its file in bytes.
    pub bytes: u64,
    /// The LSN in the file's header.
    pub position: Lsn,
    /// The file equals the part's state as of this LSN.
    pub reflects: Lsn,
}

/// A decoded manifest.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::storage) struct Manifest {
    /// The header of the manifest file.
    pub header: Header,
    /// The entry for each part.
    pub entries: BTreeMap<Part, ManifestEntry>,
}

impl Manifest {
    /// The highest LSN that the manifest proves was durable.
    pub fn proven(&self) -> Lsn {
        self.entries.values().map(|entry| entry.reflects).max().unwrap_or_default()
    }

    /// The highest LSN that every file reflects. Replay starts after it.
    pub fn min_reflected(&self) -> Lsn {
        self.entries.values().map(|entry| entry.reflects).min().unwrap_or_default()
    }

    pub(in crate::storage) fn encode(&self) -> Bytes {
        let mut writer = Writer::new(&self.header);
        writer.rows(block::FILES, self.entries.iter(), |out, (part, entry)| {
            let code = match part {
                Part::Global => 0,
                Part::Partition(partition) => u64::from(*partition) + 1,
            };
            put_varint(out, code);
            out.put_u64_le(entry.number);
            put_varint(out, entry.bytes);
            put_varint(out, entry.position.0);
            put_varint(out, entry.reflects.0);
        });
        writer.finish()
    }

    /// Reads one copy of the manifest; `None` if the file does not exist.
    fn read<D: Disk>(disk: &D, path: &str) -> Result<Option<Manifest>, BadFile> {
        let file = match disk.open(path, Mode::Read) {
            Err(error) if error.reason == Reason::NotFound => return Ok(None),
            opened => opened?,
        };

        let mut entries = BTreeMap::new();
        let header = read_file(disk, &file, |_, kind, body| {
            let mut reader = Reader::new(body);
            while !reader.is_empty() {
                let row = decode_row(&mut reader).filter(|row| kind == block::FILES && !entries.contains_key(&row.0));
                let (part, entry) = row.ok_or_else(|| corrupt("its list of checkpoint files is invalid"))?;
                entries.insert(part, entry);
            }
            Ok(())
        })?;

        if header.kind != FileKind::Manifest {
            return Err(corrupt("it is not a manifest"));
        }
        Ok(Some(Manifest { header, entries }))
    }
}

/// The result of reading both copies of the manifest.
#[derive(Debug, Default)]
pub(in crate::storage) struct ManifestCopies {
    /// The newer intact copy, if any.
    pub manifest: Option<Manifest>,
    /// The path and error of each unreadable copy.
    pub bad: Vec<(String, BadFile)>,
    /// True if both copies exist and are equal.
    pub are_same: bool,
}

impl ManifestCopies {
    pub(in crate::storage) fn read<D: Disk>(disk: &D) -> ManifestCopies {
        let mut intact = Vec::new();
        let mut bad = Vec::new();
        for path in MANIFEST_PATHS {
            match Manifest::read(disk, path) {
                Ok(manifest) => intact.extend(manifest),
                Err(reason) => bad.push((path.to_string(), reason)),
            }
        }

        let are_same = matches!(&intact[..], [one, other] if one == other);
        ManifestCopies { manifest: intact.into_iter().max_by_key(|manifest| manifest.header.number), bad, are_same }
    }
}

fn decode_row(reader: &mut Reader<'_>) -> Option<(Part, ManifestEntry)> {
    let part = match reader.varint()?.checked_sub(1) {
        None => Part::Global,
        Some(partition) => Part::Partition(u16::try_from(partition).ok()?),
    };
    let number = reader.u64()?;
    let bytes = reader.varint()?;
    let position = Lsn(reader.varint()?);
    let reflects = Lsn(reader.varint()?);
    (position <= reflects).then_some((part, ManifestEntry { number, bytes, position, reflects }))
}

/// The path of a checkpoint file.
pub(in crate::storage) fn checkpoint_path(number: u64) -> String {
    format!("{CHECKPOINT_DIR}/{number:016x}.img")
}

/// The path of the spare copy of the store-wide tables, which omits the dedup table.
pub(in crate::storage) fn spare_path(number: u64) -> String {
    format!("{CHECKPOINT_DIR}/{number:016x}.spare")
}

/// Parses the file number from the name of a checkpoint file or spare.
pub(in crate::storage) fn parse_checkpoint_name(name: &str) -> Option<u64> {
    let (digits, kind) = name.split_once('.')?;
    let number = u64::from_str_radix(digits, 16).ok()?;
    (format!("{number:016x}") == digits && matches!(kind, "img" | "spare")).then_some(number)
}
