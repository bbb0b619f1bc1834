//! Reads a backup on another thread, and groups its keys by their partitions in the cluster that is written to.

use super::bookmark::{Bookmark, FileCursor};
use crate::auth::is_bucket_key;
use crate::backup::{ReadError, Reader, Record};
use crate::cli::backup::source::Objects;
use crate::cli::backup::summary::Summary;
use crate::cli::key_filter::KeyFilter;
use crate::limits::{TRANSACTION_OPERATIONS_MAX, VALUE_BYTES_MAX};
use crate::message::bucket_key::bucket_of_prefix;
use crate::message::{DatabaseId, KeySnapshot, key_name};
use crate::ring::partition_of;
use crate::serial::Dataset;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::io::{self, Read};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::mpsc;

/// The largest snapshot that one write carries. With its key, it fits `limits::TRANSACTION_BYTES_MAX`.
pub(super) const WRITE_BYTES_MAX: usize = 2 * VALUE_BYTES_MAX;
/// A peer evaluates a batch without yielding, so larger ones would delay its other clients.
const BATCH_BYTES: usize = 256 << 10;
/// The memory of all unfinished batches. Beyond it, the largest is sent early.
const BUFFERED_BYTES_MAX: usize = 24 << 20;
/// A key of up to this size, with its large objects, is read into memory, so that the next ones need not wait for its upload. A
/// larger one is streamed, and its own chunks keep the cluster busy.
const HELD_BYTES_MAX: u64 = 8 << 20;
/// The memory that a key takes besides its bytes. It also covers its overhead in a transaction.
const KEY_OVERHEAD_BYTES: usize = 128;

/// Keys of one partition, with their encoded snapshots.
pub(super) type Batch = Vec<(Bytes, Bytes)>;

pub(super) enum Item {
    Batch(Batch),
    /// The key of an S3 bucket.
    Bucket(Batch),
    /// The key and the snapshot of an S3 bucket that is not selected, but is needed by the objects that are.
    NeededBucket(Bytes, Bytes),
    Held(Box<HeldKey>),
    /// A key whose data follows.
    Large(Box<LargeKey>),
    /// The selected keys of a serial database.
    Serial(DatabaseId, Dataset),
    /// The sources of the function libraries.
    Libraries(Vec<Bytes>),
    /// See [`Record::Data`].
    Data(Bytes),
    /// See [`Record::Cancel`].
    Cancel,
    /// The databases that are not selected, but have keys with the prefix.
    OtherDatabases(BTreeSet<DatabaseId>),
    /// The last item.
    End(Result<Summary, ReadError>),
}

/// A key that has large objects, or is too large for one write.
pub(super) struct LargeKey {
    pub key: Bytes,
    pub snapshot: KeySnapshot,
    /// `None` if the backup can be read only once.
    pub bookmark: Option<Bookmark>,
}

/// Like a [`LargeKey`], but with its data in memory.
pub(super) struct HeldKey {
    pub key: Bytes,
    pub snapshot: KeySnapshot,
    /// The data of each large object. The last ones are missing if the backup is unreadable there.
    pub objects: Vec<Bytes>,
    /// The size of the snapshot and the data.
    pub bytes: usize,
}

pub(super) struct Input {
    items: mpsc::Receiver<Item>,
    /// An item that was received in place of data.
    put_back: Option<Item>,
}

/// The data of the object that is next in the input.
pub(super) struct ObjectData<'a> {
    input: &'a mut Input,
    piece: Bytes,
    remaining: u64,
    /// True once any of it has been read.
    pub is_started: bool,
}

impl Input {
    /// Starts reading on a detached thread, because a blocked task of the runtime would delay the exit. `cursor` is the start of
    /// `source`, if that is a regular file. `partitions` is the number in the cluster that is written to.
    pub fn start(
        source: impl Read + Send + 'static,
        cursor: Option<FileCursor>,
        filter: KeyFilter,
        partitions: u16,
    ) -> io::Result<Input> {
        let (sender, items) = mpsc::channel(2);
        let mut batcher = Batcher { sender, batches: vec![PendingBatch::default(); partitions.into()], bytes: 0 };

        std::thread::Builder::new().name("henge-input".into()).spawn(move || {
            let read = batcher.read_all(source, cursor, &filter);
            for partition in 0..batcher.batches.len() {
                batcher.flush(partition)?;
            }
            batcher.send(Item::End(read))
        })?;
        Ok(Input { items, put_back: None })
    }

    /// An input that has only the data of one key. After a read error, that data ends early.
    pub fn reread(bookmark: &Bookmark) -> io::Result<Input> {
        let mut reader = match bookmark {
            Bookmark::Memory(objects) => return Ok(Input::of_objects(objects)),
            Bookmark::File(position) => position.open(),
        };

        let (sender, items) = mpsc::channel(2);
        std::thread::Builder::new().name("henge-input".into()).spawn(move || {
            while let Ok(Record::Data(piece)) = reader.read()
                && sender.blocking_send(Item::Data(piece)).is_ok()
            {}
        })?;
        Ok(Input { items, put_back: None })
    }

    /// An input that has only the data of these objects.
    pub fn of_objects(objects: &[Bytes]) -> Input {
        let (sender, items) = mpsc::channel(objects.len().max(1));
        for object in objects {
            sender.try_send(Item::Data(object.clone())).expect("the channel has room for all");
        }
        Input { items, put_back: None }
    }

    /// An input that has only the data of a key in another cluster. After a failure, that data ends early.
    pub fn of_download(mut objects: Objects) -> Input {
        let (sender, items) = mpsc::channel(2);
        tokio::spawn(async move {
            while let Ok(Some(piece)) = objects.next().await
                && sender.send(Item::Data(piece)).await.is_ok()
            {}
        });
        Input { items, put_back: None }
    }

    /// The next item. Cancel-safe.
    pub async fn next(&mut self) -> Item {
        std::future::poll_fn(|cx| self.poll_next(cx)).await
    }

    pub fn object(&mut self, length: u64) -> ObjectData<'_> {
        ObjectData { input: self, piece: Bytes::new(), remaining: length, is_started: false }
    }

    /// Skips the rest of the current key's data. Returns true if the backup withdraws the key.
    pub async fn finish_key(&mut self) -> bool {
        loop {
            match self.next().await {
                Item::Data(_) => {}
                Item::Cancel => return true,
                other => {
                    self.put_back = Some(other);
                    return false;
                }
            }
        }
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Item> {
        if let Some(item) = self.put_back.take() {
            return Poll::Ready(item);
        }

        let stopped = || Item::End(Err(io::Error::other("its reader has stopped").into()));
        self.items.poll_recv(cx).map(|item| item.unwrap_or_else(stopped))
    }
}

impl ObjectData<'_> {
    /// Discards what has not been read. Fails, like a read, if the data ends early.
    pub async fn skip(&mut self) -> io::Result<()> {
        tokio::io::copy(self, &mut tokio::io::sink()).await.map(drop)
    }
}

impl AsyncRead for ObjectData<'_> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.piece.is_empty() && self.remaining > 0 {
            match ready!(self.input.poll_next(cx)) {
                // The reader has checked that it does not exceed the object.
                Item::Data(piece) => {
                    self.remaining -= piece.len() as u64;
                    self.piece = piece;
                    self.is_started = true;
                }
                other => {
                    self.input.put_back = Some(other);
                    return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
                }
            }
        }

        let length = self.piece.len().min(buffer.remaining());
        buffer.put_slice(&self.piece.split_to(length));
        Poll::Ready(Ok(()))
    }
}

struct Batcher {
    sender: mpsc::Sender<Item>,
    /// Indexed by partition.
    batches: Vec<PendingBatch>,
    /// The memory of all of them.
    bytes: usize,
}

/// The unfinished batch of one partition.
#[derive(Clone, Default)]
struct PendingBatch {
    keys: Batch,
    /// Memory use, including `KEY_OVERHEAD_BYTES` for each key.
    bytes: usize,
}

impl Batcher {
    fn read_all(&mut self, source: impl Read, cursor: Option<FileCursor>, filter: &KeyFilter) -> Result<Summary, ReadError> {
        let mut reader = Reader::open(source)?;
        let needed_bucket = bucket_of_prefix(&filter.prefix());
        if let Some(bucket) = reader.bucket()
            && (filter.contains(&reader.origin().prefix) || needed_bucket.as_ref() == Some(&bucket.key))
        {
            self.send_needed_bucket(&bucket.key, &bucket.snapshot)?;
        }

        let mut is_selected = false;
        let mut other_databases = BTreeSet::new();
        loop {
            let record = reader.read()?;
            if let Record::Key { key, snapshot, .. } = &record {
                is_selected = filter.contains(key);
                if needed_bucket.as_ref() == Some(key) {
                    self.send_needed_bucket(key, snapshot)?;
                }
                if filter.misses_only_database(DatabaseId::of(key), key_name(key)) {
                    other_databases.insert(DatabaseId::of(key));
                }
            }

            match record {
                Record::Key { .. } | Record::Data(_) | Record::Cancel if !is_selected => {}
                Record::Key { key, snapshot, packed } if takes_several_writes(&snapshot, &packed) => {
                    let bytes = snapshot.objects().map(|object| object.length).fold(packed.len() as u64, u64::saturating_add);
                    if bytes <= HELD_BYTES_MAX {
                        self.hold(HeldKey { key, snapshot, objects: Vec::new(), bytes: bytes as usize }, &mut reader)?;
                    } else {
                        let bookmark = cursor.as_ref().map(|cursor| Bookmark::in_file(cursor, &reader));
                        self.send(Item::Large(Box::new(LargeKey { key, snapshot, bookmark })))?;
                    }
                }
                Record::Key { key, packed, .. } if is_bucket_key(&key) => self.send(Item::Bucket(vec![(key, packed)]))?,
                Record::Key { key, packed, .. } => self.add(key, packed)?,
                Record::Data(piece) => self.send(Item::Data(piece))?,
                Record::Cancel => self.send(Item::Cancel)?,
                Record::End(totals, losses) => {
                    // Jobs may need their functions as soon as they exist.
                    if *filter == KeyFilter::AllDatabases && !reader.libraries().is_empty() {
                        self.send(Item::Libraries(reader.libraries().to_vec()))?;
                    }
                    for (database, dataset) in
                        reader.serial_databases().filter(|(it, _)| filter.databases().any(|other| other == *it))
                    {
                        self.send(Item::Serial(database, filter.extract(dataset.clone())))?;
                    }
                    for (database, dataset) in reader.serial_databases() {
                        if dataset.keys().iter().any(|(name, _)| filter.misses_only_database(database, &name)) {
                            other_databases.insert(database);
                        }
                    }
                    self.send(Item::OtherDatabases(other_databases))?;
                    return Ok(Summary::of(&reader, totals, losses));
                }
            }
        }
    }

    fn send_needed_bucket(&self, key: &Bytes, snapshot: &KeySnapshot) -> io::Result<()> {
        // A value that takes several writes is no bucket's configuration.
        let packed = snapshot.encode();
        if !takes_several_writes(snapshot, &packed) {
            self.send(Item::NeededBucket(key.clone(), packed))?;
        }
        Ok(())
    }

    /// Reads a key's data into memory and sends both, unless the backup withdraws the key.
    fn hold(&self, mut held: HeldKey, reader: &mut Reader<impl Read>) -> Result<(), ReadError> {
        let mut result = Ok(());
        for object in held.snapshot.objects() {
            match read_object(reader, object.length as usize) {
                Ok(Some(data)) => held.objects.push(data),
                Ok(None) => return Ok(()),
                // The objects before the damage are intact, and are restored like the keys before it.
                Err(error) => {
                    result = Err(error);
                    break;
                }
            }
        }

        self.send(Item::Held(Box::new(held)))?;
        result
    }

    fn add(&mut self, key: Bytes, packed: Bytes) -> io::Result<()> {
        let partition = usize::from(partition_of(&key, self.batches.len() as u16).0);
        let bytes = key.len() + packed.len() + KEY_OVERHEAD_BYTES;
        if self.batches[partition].bytes + bytes > BATCH_BYTES {
            self.flush(partition)?;
        }

        let batch = &mut self.batches[partition];
        batch.keys.push((key, packed));
        batch.bytes += bytes;
        self.bytes += bytes;

        if batch.keys.len() == TRANSACTION_OPERATIONS_MAX || batch.bytes >= BATCH_BYTES {
            self.flush(partition)?;
        }
        while self.bytes > BUFFERED_BYTES_MAX {
            let largest = (0..self.batches.len()).max_by_key(|partition| self.batches[*partition].bytes);
            self.flush(largest.unwrap_or(partition))?;
        }
        Ok(())
    }

    fn flush(&mut self, partition: usize) -> io::Result<()> {
        let batch = std::mem::take(&mut self.batches[partition]);
        self.bytes -= batch.bytes;
        if batch.keys.is_empty() { Ok(()) } else { self.send(Item::Batch(batch.keys)) }
    }

    fn send(&self, item: Item) -> io::Result<()> {
        self.sender.blocking_send(item).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

pub(in crate::cli) fn takes_several_writes(snapshot: &KeySnapshot, packed: &[u8]) -> bool {
    packed.len() > WRITE_BYTES_MAX || snapshot.objects().next().is_some()
}

/// Reads the data of the next object. `None` if the backup withdraws its key.
fn read_object(reader: &mut Reader<impl Read>, length: usize) -> Result<Option<Bytes>, ReadError> {
    let mut data = Vec::with_capacity(length);
    while data.len() < length {
        let Record::Data(piece) = reader.read()? else { return Ok(None) };
        data.extend_from_slice(&piece);
    }
    Ok(Some(data.into()))
}
