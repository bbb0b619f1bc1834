//! Turns the state at a checkpoint into an ordinary backup, so that there is one restore. Only the places of the keys that have
//! changed since their listing are in memory, beside the serial databases.

use super::moment::Moment;
use super::scan::{Place, SerialPart};
use super::{Directory, DirectoryError};
use crate::backup::log::{Checkpoint, LogRecord};
use crate::backup::{BLOCK_BYTES, BlockWriter, Encoder, FORMAT_CURRENT, Losses, Origin};
use crate::cli::key_filter::KeyFilter;
use crate::limits::SERIAL_FRAGMENT_BYTES;
use crate::message::{KeySnapshot, Manifest, Verifier};
use bytes::Bytes;
use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::{self, PipeReader, Read, Write};
use std::ops::Range;
use std::thread::JoinHandle;

/// Some records of a directory, all of which have been checked.
pub(in crate::cli) struct State {
    pub(super) directory: Directory,
    pub checkpoint: Checkpoint,
    pub(super) base: u64,
    /// No later record is selected.
    pub(super) last: Place,
    pub(super) selection: Selection,
    pub(super) serial: SerialPart,
    /// The large objects of other keys are left out. Any small key may be a bucket that the restore needs.
    pub(super) filter: KeyFilter,
}

pub(super) enum Selection {
    /// The last record of each key within the window of its part.
    Latest {
        windows: Vec<Range<Place>>,
        repeated: HashMap<Bytes, Place>,
    },
    Places(HashSet<Place>),
}

impl Directory {
    /// The state at a time, or the latest.
    pub fn state(&self, time_ms: Option<u64>, filter: &KeyFilter) -> Result<State, DirectoryError> {
        let Moment { base, place: last, checkpoint, windows, .. } = self.moment(time_ms)?;
        let mut serial = SerialPart::default();
        let mut repeated = HashMap::new();
        // A listing ascends, so a key above all others of its part has no earlier record.
        let mut greatest_keys = vec![Bytes::new(); self.part_count()];
        let mut with_objects = Vec::new();

        let mut scan = self.scan(base)?;
        while let Some(record) = scan.next_up_to(last)? {
            let Some(key) = record.key() else {
                serial.apply(&record).map_err(|reason| scan.invalid(reason))?;
                continue;
            };
            let part = self.part_of(key);
            if !windows[part].contains(&scan.place) {
                continue;
            }

            if *key > greatest_keys[part] {
                greatest_keys[part] = key.clone();
            } else {
                repeated.insert(key.clone(), scan.place);
            }
            if let LogRecord::Objects(key, packed) = &record
                && filter.contains(key)
            {
                with_objects.push((key.clone(), scan.place, Vec::from_iter(scan.snapshot(packed)?.objects())));
            }
        }

        let selection = Selection::Latest { windows, repeated };
        for (key, _, objects) in with_objects.iter().filter(|(key, place, _)| selection.contains(self, key, *place)) {
            self.check_objects_of(key, objects)?;
        }
        Ok(State { directory: self.clone(), checkpoint, base, last, selection, serial, filter: filter.clone() })
    }

    pub(super) fn check_objects_of(&self, key: &Bytes, objects: &[Manifest]) -> Result<(), DirectoryError> {
        let checked = objects.iter().try_for_each(|object| self.check_object(object));
        checked.map_err(|error| DirectoryError::OfKey(error.into(), key.clone()))
    }

    pub(super) fn check_object(&self, object: &Manifest) -> Result<(), DirectoryError> {
        self.read_object(object, |_| Ok(()))
    }

    /// Passes on the pieces of a large object, but its last only if all are right.
    fn read_object<E: From<DirectoryError>>(
        &self,
        object: &Manifest,
        mut take: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let path = Directory::object_path(&self.path, object);
        let unreadable = |error| DirectoryError::of_file(path.clone(), error);
        let file = File::open(&path).map_err(unreadable)?;

        let mut verifier = Verifier::starting_at(0);
        let mut piece = Vec::new();
        while verifier.offset() < object.length {
            piece.clear();
            (&file).take(BLOCK_BYTES as u64).read_to_end(&mut piece).map_err(unreadable)?;
            if piece.is_empty() || !verifier.accepts(object, &piece) {
                return Err(DirectoryError::Object(path).into());
            }
            take(&piece)?;
        }
        Ok(())
    }
}

impl From<DirectoryError> for io::Error {
    fn from(error: DirectoryError) -> io::Error {
        io::Error::other(error)
    }
}

impl Selection {
    fn contains(&self, directory: &Directory, key: &[u8], place: Place) -> bool {
        match self {
            Selection::Latest { windows, repeated } => {
                windows[directory.part_of(key)].contains(&place) && repeated.get(key).is_none_or(|last| *last == place)
            }
            Selection::Places(places) => places.contains(&place),
        }
    }
}

/// The output of a thread, and then its error.
struct Piped {
    reader: PipeReader,
    thread: Option<JoinHandle<io::Result<()>>>,
}

impl Read for Piped {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.reader.read(buffer)?;
        if let Some(thread) = self.thread.take_if(|_| count == 0 && !buffer.is_empty()) {
            thread.join().map_err(|_| io::Error::other("its reader has stopped"))??;
        }
        Ok(count)
    }
}

impl State {
    /// The state as a backup, which another thread writes while it is read.
    pub fn into_backup(self) -> io::Result<impl Read + Send + use<>> {
        let (reader, writer) = io::pipe()?;
        let thread = std::thread::Builder::new().name("henge-logs".into()).spawn(move || self.write(writer))?;
        Ok(Piped { reader, thread: Some(thread) })
    }

    fn write(&self, output: impl Write) -> io::Result<()> {
        let State { directory, checkpoint, selection, serial, filter, .. } = self;
        let prefix = directory.scope.prefix.clone().unwrap_or_default();
        let mut encoder = Encoder::new(&Origin { cluster: directory.scope.cluster, started_ms: checkpoint.as_of_ms, prefix });
        encoder.bucket(serial.bucket.as_ref());

        let mut blocks = BlockWriter::with_format(output, FORMAT_CURRENT)?;
        let mut drain = |encoder: &mut Encoder, bytes_min: usize| {
            if encoder.buffer().len() < bytes_min { Ok(()) } else { blocks.write(&std::mem::take(encoder.buffer())) }
        };

        let mut scan = directory.scan(self.base)?;
        while let Some(record) = scan.next_up_to(self.last)? {
            let (LogRecord::Key(key, packed) | LogRecord::Objects(key, packed)) = &record else { continue };
            let has_objects = matches!(record, LogRecord::Objects(..));
            if !selection.contains(directory, key, scan.place) || (has_objects && !filter.contains(key)) {
                continue;
            }

            // The encoder looks at a snapshot only for its objects.
            let snapshot = if has_objects { scan.snapshot(packed)? } else { KeySnapshot::default() };
            encoder.key(key, &snapshot, packed);
            for object in snapshot.objects() {
                directory.read_object(&object, |piece| {
                    encoder.data(piece);
                    drain(&mut encoder, BLOCK_BYTES)
                })?;
            }
            drain(&mut encoder, BLOCK_BYTES)?;
        }

        let datasets = serial.databases.iter().map(|(database, replay)| (database, replay.dataset.clone().extract(&[])));
        for (database, dataset) in datasets.filter(|(_, dataset)| !dataset.is_empty()) {
            for part in dataset.to_parts(SERIAL_FRAGMENT_BYTES) {
                encoder.serial_part(*database, &part);
                drain(&mut encoder, BLOCK_BYTES)?;
            }
            encoder.count_serial_keys(dataset.keys().len());
        }
        serial.libraries.iter().for_each(|source| encoder.library(source));

        encoder.end(Losses::default());
        drain(&mut encoder, 0)?;
        blocks.finish().map(drop)
    }
}
