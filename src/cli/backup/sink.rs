//! The destination of a backup. Another thread compresses and writes, so that a slow disk or pipe does not stall the connections.

use super::summary::{Summary, is_milestone};
use crate::backup::{BLOCK_BYTES, BlockWriter, Encoder, FORMAT_CURRENT, Losses, Origin};
use crate::cli::Exit;
use crate::cli::layout::plural;
use crate::cli::output::bytes_text;
use crate::cli::output_file::{CommitError, OutputFile, STDOUT};
use crate::limits::SERIAL_FRAGMENT_BYTES;
use crate::message::{DatabaseId, KeySnapshot};
use crate::serial::Dataset;
use bytes::Bytes;
use indicatif::ProgressBar;
use std::io;
use std::path::{Path, PathBuf};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

/// The data of the serial port. It is read before any other key, since it decides the format.
#[derive(Default)]
pub(super) struct SerialData {
    pub databases: Vec<(DatabaseId, Dataset)>,
    /// The source of each function library.
    pub libraries: Vec<Bytes>,
}

/// Dropping it before [`Sink::finish`] leaves no file, or an unfinished stream.
pub(super) struct Sink {
    path: PathBuf,
    origin: Origin,
    has_bucket: bool,
    encoder: Encoder,
    serial: SerialData,
    progress: ProgressBar,
    /// Bytes of records passed to the thread.
    sent: u64,
    /// Bytes of records, and then `None` for the end.
    sender: mpsc::Sender<Option<Vec<u8>>>,
    thread: JoinHandle<Result<u64, CommitError>>,
}

impl Sink {
    /// `bucket` is the S3 bucket of the origin's prefix.
    pub fn create(
        path: &Path,
        origin: Origin,
        bucket: Option<KeySnapshot>,
        serial: SerialData,
        progress: &ProgressBar,
    ) -> Result<Sink, Exit> {
        let output = OutputFile::create_private(path).map_err(|error| unwritable(path, &error))?;
        let (sender, receiver) = mpsc::channel(2);
        let thread = tokio::task::spawn_blocking(move || write_blocks(output, receiver));

        let mut encoder = Encoder::new(&origin);
        encoder.bucket(bucket.as_ref());

        Ok(Sink {
            path: path.into(),
            encoder,
            origin,
            has_bucket: bucket.is_some(),
            serial,
            progress: progress.clone(),
            sent: 0,
            sender,
            thread,
        })
    }

    /// See [`Encoder::key`].
    pub async fn key(&mut self, key: &[u8], snapshot: &KeySnapshot, packed: &[u8]) -> Result<(), Exit> {
        self.encoder.key(key, snapshot, packed);
        if is_milestone(self.encoder.totals().keys) {
            self.show_progress();
        }
        self.send_whole_blocks().await
    }

    /// See [`Encoder::data`].
    pub async fn data(&mut self, piece: &[u8]) -> Result<(), Exit> {
        self.encoder.data(piece);
        self.send_whole_blocks().await
    }

    async fn serial_database(&mut self, database: DatabaseId, dataset: &Dataset) -> Result<(), Exit> {
        for part in dataset.to_parts(SERIAL_FRAGMENT_BYTES) {
            self.encoder.serial_part(database, &part);
            self.send_whole_blocks().await?;
        }
        self.encoder.count_serial_keys(dataset.keys().len());
        Ok(())
    }

    /// See [`Encoder::cancel`].
    pub fn cancel(&mut self) {
        self.encoder.cancel();
    }

    /// Adds the data of the serial port, ends the backup and makes it durable. Also returns its size in bytes.
    pub async fn finish(mut self, losses: Losses) -> Result<(Summary, u64), Exit> {
        let SerialData { databases, libraries } = std::mem::take(&mut self.serial);
        for (database, dataset) in databases {
            self.serial_database(database, &dataset).await?;
        }
        for source in &libraries {
            self.encoder.library(source);
        }

        self.encoder.end(losses);
        let rest = std::mem::take(self.encoder.buffer());

        // If the thread has failed, joining it gives the reason.
        let _ = self.sender.send(Some(rest)).await;
        let _ = self.sender.send(None).await;
        let bytes = self.join().await?;

        self.progress.finish_and_clear();
        Ok((
            Summary {
                format: FORMAT_CURRENT,
                has_bucket: self.has_bucket,
                origin: self.origin,
                totals: self.encoder.totals(),
                libraries: libraries.len(),
                losses,
            },
            bytes,
        ))
    }

    async fn send_whole_blocks(&mut self) -> Result<(), Exit> {
        let buffer = self.encoder.buffer();
        if buffer.len() < BLOCK_BYTES {
            return Ok(());
        }

        let rest = buffer.split_off(buffer.len() / BLOCK_BYTES * BLOCK_BYTES);
        let blocks = std::mem::replace(buffer, rest);
        self.sent += blocks.len() as u64;
        self.show_progress();

        match self.sender.send(Some(blocks)).await {
            Ok(()) => Ok(()),
            Err(_) => self.join().await.map(drop),
        }
    }

    fn show_progress(&mut self) {
        let bytes = self.sent + self.encoder.buffer().len() as u64;
        self.progress.set_message(format!("{}, {} read", plural(self.encoder.totals().keys, "key"), bytes_text(bytes)));
    }

    async fn join(&mut self) -> Result<u64, Exit> {
        let written = (&mut self.thread).await.unwrap_or_else(|panic| Err(io::Error::other(panic).into()));
        written.map_err(|error| match error {
            CommitError::Write(error) => unwritable(&self.path, &error),
            CommitError::DirectorySync(error) => Exit::new(
                Exit::REFUSED,
                format!("{:?} is complete, but syncing its directory failed: {error}; copy it to another disk", self.path),
            ),
        })
    }
}

fn write_blocks(output: OutputFile, mut receiver: mpsc::Receiver<Option<Vec<u8>>>) -> Result<u64, CommitError> {
    let mut blocks = BlockWriter::with_format(output.file(), FORMAT_CURRENT)?;
    while let Some(records) = receiver.blocking_recv().ok_or(io::Error::from(io::ErrorKind::Interrupted))? {
        blocks.write(&records)?;
    }
    let (_, bytes) = blocks.finish()?;
    output.commit_durably().map(|()| bytes)
}

/// A closed pipe is an error too, since the backup is then unfinished.
fn unwritable(path: &Path, error: &io::Error) -> Exit {
    let name = if path == Path::new(STDOUT) { "to standard output".to_string() } else { format!("{path:?}") };
    Exit::new(Exit::REFUSED, format!("cannot write {name}: {error}; no backup was made"))
}
