//! Reads a snapshot file, on a thread of its own.

use super::{Batch, Exit, append_only};
use crate::rdb;
use bytes::Bytes;
use std::fs::File;
use std::io::{Read, Seek};
use std::os::unix::fs::FileExt;
use tokio::sync::{mpsc, oneshot};

/// The source of each function library, or why they cannot be read.
pub(super) type Sources = Result<Vec<Bytes>, String>;

/// The findings at the end of a snapshot, or at the place where it cannot be read any further.
pub(super) struct End {
    pub notes: Vec<String>,
    pub libraries: Sources,
    pub error: Option<rdb::Error>,
}

/// Reads a snapshot once beforehand, so that one that is not whole changes nothing. Any other file passes.
pub(in crate::cli::load) fn check(mut file: &File) -> Result<(), Exit> {
    let mut head = [0; rdb::HEADER_BYTES];
    if file.read_exact_at(&mut head, 0).is_err() || !rdb::is_snapshot(&head) {
        return Ok(());
    }

    let result = rdb::check(file).and_then(|()| file.rewind().map_err(rdb::Error::Io));
    result.map_err(|error| match error {
        rdb::Error::AppendOnlyBase | rdb::Error::TrailingData => unreadable(&error, "nothing was loaded"),
        _ => unreadable(&error, "nothing was loaded. To load as much as can be read, pipe it to `henge load -`"),
    })
}

pub(super) fn open<'a>(input: impl Read + Send + 'a, value_bytes_max: u64) -> Result<rdb::Reader<'a>, Exit> {
    rdb::Reader::open(input, value_bytes_max).map_err(|error| unreadable(&error, "the flags for Redis need one, uncompressed"))
}

pub(super) async fn read(mut reader: rdb::Reader<'static>, sender: mpsc::Sender<Batch>) -> Result<End, Exit> {
    let (finish, finished) = oneshot::channel();
    std::thread::spawn(move || {
        let mut batch = Batch::default();
        let error = send_full_batches(&mut reader, &mut batch, &sender).err();

        // The receivers have gone if the load has failed.
        _ = sender.blocking_send(batch);
        let notes = reader.notes.iter().map(ToString::to_string).collect();
        _ = finish.send(End { notes, libraries: reader.libraries.map_err(|reason| reason.to_string()), error });
    });
    finished.await.map_err(|_| Exit::new(Exit::USAGE, "the reading of the snapshot has failed"))
}

fn send_full_batches(reader: &mut rdb::Reader<'_>, batch: &mut Batch, sender: &mpsc::Sender<Batch>) -> Result<(), rdb::Error> {
    while let Some(entry) = reader.read()? {
        batch.source_ms = reader.saved_ms;
        batch.push(entry);
        if batch.is_full() && sender.blocking_send(std::mem::take(batch)).is_err() {
            break;
        }
    }
    Ok(())
}

impl End {
    /// Fails with this outcome unless the whole snapshot has been read.
    pub fn check(&self, outcome: &str) -> Result<(), Exit> {
        self.error.as_ref().map_or(Ok(()), |error| Err(unreadable(error, outcome)))
    }
}

fn unreadable(error: &rdb::Error, outcome: &str) -> Exit {
    let message = format!("cannot read the input: {error}; {outcome}");
    match error {
        rdb::Error::Io(_) => Exit::new(Exit::USAGE, message),
        rdb::Error::AppendOnlyBase | rdb::Error::TrailingData => Exit::new(Exit::REFUSED, append_only::with_advice(&message)),
        _ => Exit::new(Exit::REFUSED, message),
    }
}
