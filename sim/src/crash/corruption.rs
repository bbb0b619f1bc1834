//! Corruption of durable data: bit flips; zeroed, stale or swapped sectors; missing or truncated files.

use super::power_cuts::BATCHES;
use super::wal_run::{Halt, History, RecoveryFailure, Step, Violation, WalRun, check_recovery, script};
use super::{Counts, CrashConfig, run_parallel};
use crate::disk::{SECTOR_BYTES, SimDisk, WriteFate};
use henge::unstable::message::Lsn;
use henge::unstable::storage::{OpenError, RecoveryError};
use std::ops::Range;

const SECTOR: usize = SECTOR_BYTES as usize;
const HEADER_BYTES: usize = 4_096;

/// The fixture to corrupt: several runs, a torn tail after the first, and a final batch with no durability mark after it.
struct Fixture {
    disk: SimDisk,
    /// The durable files.
    files: Vec<(String, Vec<u8>)>,
    /// The durable files a few batches earlier.
    older: Vec<(String, Vec<u8>)>,
    history: History,
    /// All valid records, including marks and seals.
    spans: Vec<Span>,
}

/// A record in a file.
#[derive(Clone, Debug)]
struct Span {
    file: usize,
    bytes: Range<usize>,
    lsn: Lsn,
    /// For a mark or seal: the durable LSN that it records.
    durable: Option<Lsn>,
}

/// The required outcome of recovery.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Expected {
    /// Refuses to open, because the corrupt record is known to have been durable.
    Refused,
    /// Keeps exactly this many records, because the corruption is in the final, unmarked batch.
    Kept(usize),
    /// Keeps every record, because none is affected.
    All,
}

fn fixture(seed: u64) -> Result<Fixture, Violation> {
    let failed = |halt: Halt| Violation::new(halt.to_string(), "building the fixture");
    let disk = SimDisk::new();
    let mut run = WalRun::new(&disk, History::default());
    let mut steps = script(seed, BATCHES / 2);
    steps.extend([Step::Append(900), Step::Append(700), Step::Append(100), Step::Commit(false)]);
    run.run(&steps).map_err(failed)?;
    let history = run.history;
    // The last batch is torn: one sector in its middle is missing.
    let disk = disk.after_power_cut(|piece| if piece == 2 { WriteFate::Lost } else { WriteFate::Kept });
    let mut run = WalRun::new(&disk, history);
    run.run(&script(seed + 1_000, BATCHES / 4)).map_err(failed)?;
    let history = run.history;
    let older = files(&disk);
    let mut run = WalRun::new(&disk, history);
    let tail = [Step::Append(10), Step::Commit(true), Step::Append(700), Step::Commit(true), Step::Append(90), Step::Append(200)];
    run.run(&[&tail[..], &[Step::Append(400), Step::Commit(true)]].concat()).map_err(failed)?;
    let files = files(&disk);
    let spans = spans(&files);
    Ok(Fixture { history: run.history, disk: disk.after_power_cut(|_| WriteFate::Lost), files, older, spans })
}

fn files(disk: &SimDisk) -> Vec<(String, Vec<u8>)> {
    disk.durable_files().into_iter().map(|(path, bytes)| (path, bytes.to_vec())).collect()
}

/// Parses the records of all segments independently of the recovery code. Trusts the lengths, since nothing is corrupt yet.
fn spans(files: &[(String, Vec<u8>)]) -> Vec<Span> {
    let mut spans: Vec<Span> = Vec::new();
    let segments = files.iter().enumerate().filter(|(_, (path, _))| path.starts_with("log/"));
    for (file, (_, bytes)) in segments {
        let mut at = HEADER_BYTES;
        while let Some(span) = span(file, bytes, at) {
            if at == HEADER_BYTES {
                // The previous segment ends at this LSN, whatever else it contains.
                spans.retain(|earlier| earlier.lsn < span.lsn);
            } else if span.lsn.0 != spans.last().map_or(0, |span| span.lsn.0) + 1 {
                break;
            }
            at = span.bytes.end;
            spans.push(span);
        }
    }
    spans
}

fn span(file: usize, bytes: &[u8], at: usize) -> Option<Span> {
    let number = |at: usize| bytes.get(at..at + 8).map(|bytes| u64::from_le_bytes(bytes.try_into().expect("eight bytes")));
    let length = (number(at)? >> 32) as usize;
    let lsn = Lsn(number(at + 8)?);
    let durable = if matches!(bytes.get(at + 16)?, 9 | 10) { number(at + 24).map(Lsn) } else { None };
    (length > 0).then(|| Span { file, bytes: at..at + length.next_multiple_of(8), lsn, durable })
}

impl Fixture {
    /// The highest durable LSN recorded by a mark outside the corrupt ranges.
    fn proven_durable(&self, corrupted: &[(usize, Range<usize>)]) -> Lsn {
        let is_corrupt =
            |span: &Span| corrupted.iter().any(|(file, corrupted)| *file == span.file && overlap(corrupted, &span.bytes));
        self.spans.iter().filter(|span| !is_corrupt(span)).filter_map(|span| span.durable).max().unwrap_or_default()
    }

    /// Number of records appended up to this LSN.
    fn count(&self, lsn: Lsn) -> usize {
        self.history.records.partition_point(|record| record.lsn <= lsn)
    }

    /// The required outcome when this byte is corrupt.
    fn expected(&self, file: usize, byte: usize) -> Expected {
        let corrupted = self.spans.iter().find(|span| span.file == file && span.bytes.contains(&byte));
        match corrupted {
            None => Expected::All,
            Some(span) if span.lsn <= self.proven_durable(&[(file, byte..byte + 1)]) => Expected::Refused,
            Some(span) => Expected::Kept(self.count(Lsn(span.lsn.0 - 1))),
        }
    }

    /// Offset of the record that contains this byte.
    fn record_offset(&self, file: usize, byte: usize) -> Option<u64> {
        let span = self.spans.iter().find(|span| span.file == file && span.bytes.contains(&byte));
        span.map(|span| span.bytes.start as u64)
    }

    fn corrupted_copy(&self, corrupt: impl FnOnce(&SimDisk)) -> SimDisk {
        let disk = self.disk.copy();
        corrupt(&disk);
        disk
    }

    /// Requires recovery to refuse (returns true) or keep a prefix of at least `acknowledged` records.
    fn refused_or_kept(&self, disk: &SimDisk, acknowledged: usize, scenario: &str) -> Result<bool, Violation> {
        match check_recovery(disk, &History { acknowledged, ..self.history.clone() }, scenario) {
            Ok(_) => Ok(false),
            Err(RecoveryFailure::Open(_)) => Ok(true),
            Err(RecoveryFailure::Violation(violation)) => Err(violation),
        }
    }

    fn must_be_refused(&self, disk: &SimDisk, scenario: &str) -> Result<(), Violation> {
        match self.refused_or_kept(disk, 0, scenario)? {
            true => Ok(()),
            false => Err(Violation::new("a corrupt store opened", scenario)),
        }
    }
}

fn overlap(a: &Range<usize>, b: &Range<usize>) -> bool {
    a.start < b.end && b.start < a.end
}

/// Flips each bit of each file.
pub(super) fn bit_flips(seed: u64, config: CrashConfig) -> Result<Counts, Violation> {
    let fixture = fixture(seed)?;
    let bytes: Vec<_> =
        (0..fixture.files.len()).flat_map(|file| (0..fixture.files[file].1.len()).map(move |byte| (file, byte))).collect();
    run_parallel(config, &bytes, |index, (file, byte)| {
        let mut counts = Counts::default();
        let expected = fixture.expected(*file, *byte);
        let path = &fixture.files[*file].0;
        for bit in (0..8).filter(|bit| (index * 8 + bit).is_multiple_of(config.bit_stride)) {
            let scenario = || format!("history {seed}, bit {bit} of byte {byte} of {path} flipped");
            let disk = fixture.corrupted_copy(|disk| disk.damage(path, |bytes| bytes[*byte] ^= 1 << bit));
            // The error must name the file and the corrupt record's offset.
            let mut names_record = true;
            let got = match check_recovery(&disk, &History { acknowledged: 0, ..fixture.history.clone() }, "") {
                Ok((_, found)) if found == fixture.history.records.len() => Expected::All,
                Ok((_, found)) => Expected::Kept(found),
                Err(RecoveryFailure::Open(error)) => {
                    names_record = matches!(&error, OpenError::Recovery(RecoveryError::Rot(rot))
                        if rot.file == *path && fixture.record_offset(*file, *byte) == Some(rot.offset));
                    Expected::Refused
                }
                Err(RecoveryFailure::Violation(violation)) => return Err(Violation { scenario: scenario(), ..violation }),
            };
            match expected {
                Expected::Refused => counts.flips_refused += 1,
                Expected::Kept(_) => counts.flips_in_last_batch += 1,
                Expected::All => counts.flips_harmless += 1,
            }
            if got != expected || !names_record {
                return Err(Violation::new(
                    format!("expected {expected:?}, got {got:?}, error names the record: {names_record}"),
                    scenario(),
                ));
            }
        }
        Ok(counts)
    })
}

/// Zeroes, reverts and swaps sectors; deletes, empties, truncates and extends files.
pub(super) fn sectors_and_files(seed: u64, config: CrashConfig) -> Result<Counts, Violation> {
    let fixture = fixture(seed)?;
    let sectors: Vec<_> = (0..fixture.files.len())
        .flat_map(|file| (0..fixture.files[file].1.len() / SECTOR).map(move |sector| (file, sector)))
        .collect();
    let mut counts = run_parallel(config, &sectors, |index, (file, sector)| {
        let (path, bytes) = &fixture.files[*file];
        let range = sector * SECTOR..(sector + 1) * SECTOR;
        let mut counts = Counts::default();
        let mut try_one = |description: &str, corrupted: &[(usize, Range<usize>)], corrupt: &dyn Fn(&SimDisk)| {
            let scenario = format!("history {seed}, sector {sector} of {path} {description}");
            counts.corruptions += 1;
            fixture.refused_or_kept(&fixture.corrupted_copy(corrupt), fixture.count(fixture.proven_durable(corrupted)), &scenario)
        };
        let this_sector = [(*file, range.clone())];
        try_one("zeroed", &this_sector, &|disk| disk.damage(path, |bytes| bytes[range.clone()].fill(0)))?;
        if let Some((_, old)) = fixture.older.iter().find(|(name, old)| name == path && old.len() >= range.end) {
            let old = &old[range.clone()];
            try_one("stale", &this_sector, &|disk| disk.damage(path, |bytes| bytes[range.clone()].copy_from_slice(old)))?;
        }
        for (other_file, other_sector) in sectors[index + 1..].iter().step_by(config.byte_stride) {
            let (other_path, other_bytes) = &fixture.files[*other_file];
            let other = other_sector * SECTOR..(other_sector + 1) * SECTOR;
            if bytes[range.clone()] != other_bytes[other.clone()] {
                try_one("swapped", &[this_sector[0].clone(), (*other_file, other.clone())], &|disk| {
                    disk.damage(path, |to| to[range.clone()].copy_from_slice(&other_bytes[other.clone()]));
                    disk.damage(other_path, |to| to[other.clone()].copy_from_slice(&bytes[range.clone()]));
                })?;
            }
        }
        Ok(counts)
    })?;
    for (file, (path, bytes)) in fixture.files.iter().enumerate() {
        let holds_records = fixture.spans.iter().any(|span| span.file == file);
        let mut corrupted = vec![("lost".to_string(), fixture.corrupted_copy(|disk| disk.lose(path)))];
        for size in (0..bytes.len()).step_by(SECTOR).chain([bytes.len() - 1, bytes.len() + 1]) {
            corrupted.push((
                format!("resized to {size} bytes"),
                fixture.corrupted_copy(|disk| disk.damage(path, |bytes| bytes.resize(size, 0))),
            ));
        }
        for (description, disk) in corrupted {
            let scenario = format!("history {seed}, {path} {description}");
            if holds_records {
                fixture.must_be_refused(&disk, &scenario)?;
            } else {
                fixture.refused_or_kept(&disk, fixture.history.acknowledged, &scenario)?;
            }
            counts.corruptions += 1;
        }
    }
    let without_identity = fixture.corrupted_copy(|disk| ["NODE.0", "NODE.1"].into_iter().for_each(|slot| disk.lose(slot)));
    fixture.must_be_refused(&without_identity, "both identity slots lost")?;
    counts.corruptions += 1;
    Ok(counts)
}
