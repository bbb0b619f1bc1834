//! The places from which an interrupted upload reads its data again.

use crate::backup::Reader;
use bytes::Bytes;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::unix::fs::FileExt;
use std::sync::Arc;

/// Reads a regular file without moving its position, on which the main reader relies.
#[derive(Clone)]
pub(super) struct FileCursor {
    file: Arc<File>,
    offset: u64,
}

/// The start of a key's data.
pub(super) enum Bookmark {
    File(Box<FilePosition>),
    /// The data of each of its objects.
    Memory(Vec<Bytes>),
}

pub(super) struct FilePosition {
    /// The start of the backup.
    backup: FileCursor,
    position: Reader<io::Empty>,
}

impl FileCursor {
    /// Starts at the file's current position, which need not be 0 for standard input.
    pub fn new(mut file: &File) -> io::Result<FileCursor> {
        Ok(FileCursor { file: Arc::new(file.try_clone()?), offset: file.stream_position()? })
    }
}

impl Read for FileCursor {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(buffer, self.offset)?;
        self.offset += count as u64;
        Ok(count)
    }
}

impl Bookmark {
    /// Requires: `reader` began at `backup`, and its last record was a key.
    pub fn in_file(backup: &FileCursor, reader: &Reader<impl Read>) -> Bookmark {
        Bookmark::File(Box::new(FilePosition { backup: backup.clone(), position: reader.fork(|_| io::empty()) }))
    }
}

impl FilePosition {
    /// A reader at this position. The chain of checksums continues, so a file that has changed meanwhile reads as damaged.
    pub fn open(&self) -> Reader<FileCursor> {
        self.position.fork(|offset| FileCursor { offset: self.backup.offset + offset, ..self.backup.clone() })
    }
}
