//! Exports the keys of a backup, as they were when it was taken.

use super::fetch::{Exported, LargeString};
use super::loss::{Inspection, Loss};
use super::{Args, Format, Sink, Stop, commands};
use crate::backup::{ReadError, Reader, Record};
use crate::cli::Exit;
use crate::cli::directory::Directory;
use crate::cli::key_filter::KeyFilter;
use crate::cli::restore::{BackupFile, unreadable};
use crate::message::{KeySnapshot, Value, key_name};
use crate::system::wall_ms;
use crate::vclock::{self, render};
use bytes::Bytes;
use std::io::Read;
use std::path::Path;

pub(super) struct Backup {
    name: String,
    reader: Reader<Box<dyn Read>>,
}

impl Backup {
    pub fn open(path: &Path, args: &Args, filter: &KeyFilter) -> Result<Backup, Exit> {
        let (name, input): (String, Box<dyn Read>) = if path.is_dir() {
            let state = Directory::open(path)?.state(args.at.map(|time| time.resolve(wall_ms())), filter)?;
            let name = format!("{path:?}");
            let input = state.into_backup().map_err(|error| unreadable(&name, &error.into()))?;
            (name, Box::new(input))
        } else {
            let BackupFile { name, file, .. } = BackupFile::open(path)?;
            if args.at.is_some() {
                return Err(Exit::new(
                    Exit::USAGE,
                    format!("--at needs the directory of a continuous backup, and {name} is a file"),
                ));
            }
            (name, Box::new(file))
        };
        Ok(Backup { reader: Reader::open(input).map_err(|error| unreadable(&name, &error))?, name })
    }

    pub fn copy(mut self, filter: &KeyFilter, format: Format, is_serial: bool, sink: &mut Sink<'_>) -> Result<(), Stop> {
        loop {
            match self.read()? {
                Record::Key { key, snapshot, .. } if !is_serial && filter.contains(&key) => {
                    let mut exported = describe(key, &snapshot, self.reader.origin().started_ms, format);
                    if self.complete(&mut exported, &snapshot)? {
                        sink.write_key(exported, format)?;
                    }
                }
                Record::End(..) => break,
                _ => {}
            }
        }

        if is_serial && *filter == KeyFilter::AllDatabases {
            self.reader.libraries().iter().try_for_each(|source| sink.write(&commands::of_library(source.clone())))?;
        }
        for (database, dataset) in self.reader.serial_databases().filter(|(it, _)| filter.databases().any(|other| other == *it)) {
            if is_serial {
                sink.write_dataset(database, &filter.extract(dataset.clone()))?;
            } else if !dataset.is_empty() {
                sink.summary.serial_databases.push(database.index());
            }
        }
        Ok(())
    }

    /// Reads the data of a key's large objects, and keeps that of a large string. False if the backup withdraws the key.
    fn complete(&mut self, exported: &mut Exported, snapshot: &KeySnapshot) -> Result<bool, Stop> {
        for object in snapshot.objects() {
            let string = exported.large_string.take_if(|string| string.object == object);
            let (mut data, mut length) = (Vec::new(), 0);
            while length < object.length {
                let Record::Data(piece) = self.read()? else { return Ok(false) };
                length += piece.len() as u64;
                data.extend_from_slice(if string.is_some() { &piece } else { &[] });
            }
            if let Some(LargeString { expiry_ms, .. }) = string {
                exported.line = commands::of_value(key_name(&exported.key), &Value::Bytes(data.into()), expiry_ms);
            }
        }
        Ok(true)
    }

    fn read(&mut self) -> Result<Record, Stop> {
        self.reader.read().map_err(|error: ReadError| Stop::Source(unreadable(&self.name, &error)))
    }
}

fn describe(key: Bytes, snapshot: &KeySnapshot, time_ms: u64, format: Format) -> Exported {
    let mut exported = Exported::new(key);
    let read = |last_writer_wins| render(snapshot.entry(), &vclock::Path::ROOT, time_ms.max(1), last_writer_wins);
    match read(true) {
        Some(rendered) => {
            let inspection = rendered.value.as_ref().and_then(|value| Inspection::of_snapshot(value, snapshot));
            exported.fill(rendered.value.as_ref(), rendered.hidden > 0, rendered.expiry_ms, inspection, format);
        }
        // The newest sibling may have expired.
        None => exported.losses.extend(read(false).map(|_| Loss::Siblings)),
    }
    exported
}
