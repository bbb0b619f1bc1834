//! A file or standard input of any size, as the source of a value.

use super::Exit;
use crate::limits::{OBJECT_CHUNK_BYTES, VALUE_BYTES_MAX};
use bytes::Bytes;
use indicatif::ProgressBar;
use std::fs::{File, Metadata};
use std::io::{self, Read, Seek};
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::mpsc;

/// An input that has been read far enough to tell whether it fits an ordinary value.
pub(super) struct InputFile {
    pub(super) name: String,
    /// The first bytes; all of them unless there are more than `VALUE_BYTES_MAX`.
    pub(super) head: Bytes,
    /// Known for a large regular file. The sizes that `/proc` and `/sys` report for their small ones are wrong.
    pub(super) length: Option<u64>,
    file: File,
    /// Where the next read starts, if there is a `length`. A copy of this input shares the position of `file`.
    offset: u64,
    opened: Metadata,
}

impl InputFile {
    pub(super) fn open(path: &Path) -> Result<InputFile, Exit> {
        let name = path.display().to_string();
        File::open(path).and_then(|file| InputFile::new(&name, file)).map_err(|error| unreadable(&name, &error))
    }

    pub(super) fn stdin() -> Result<InputFile, Exit> {
        let name = "standard input";
        let descriptor = io::stdin().as_fd().try_clone_to_owned();
        descriptor.and_then(|descriptor| InputFile::new(name, descriptor.into())).map_err(|error| unreadable(name, &error))
    }

    fn new(name: &str, mut file: File) -> io::Result<InputFile> {
        let opened = file.metadata()?;
        let mut head = Vec::new();
        let remaining = opened.len().saturating_sub(file.stream_position().unwrap_or(0));
        let length = (opened.is_file() && remaining > VALUE_BYTES_MAX as u64).then_some(remaining);
        (&file).take(VALUE_BYTES_MAX as u64 + 1).read_to_end(&mut head)?;
        let offset = file.stream_position().unwrap_or(0);

        let input = InputFile { name: name.into(), head: head.into(), length, file, offset, opened };
        input.check_unchanged()?;
        Ok(input)
    }

    /// A copy that yields the same bytes; `None` if they can be read only once.
    pub(super) fn try_clone(&self) -> Option<InputFile> {
        let file = self.length.and(self.file.try_clone().ok())?;
        let opened = self.opened.clone();
        Some(InputFile { name: self.name.clone(), head: self.head.clone(), file, opened, ..*self })
    }

    /// Streams the whole input. It is read by a detached thread, because a blocked task of the runtime would delay the exit.
    pub(super) fn into_reader(mut self, progress: ProgressBar) -> io::Result<impl AsyncRead + Send + Unpin> {
        let (sender, pieces) = mpsc::channel(2);
        let piece = std::mem::take(&mut self.head);

        std::thread::Builder::new().name("henge-input".into()).spawn(move || {
            let mut buffer = vec![0; OBJECT_CHUNK_BYTES as usize];
            while let Some(piece) = self.next_piece(&mut buffer).transpose()
                && sender.blocking_send(piece).is_ok()
            {}
        })?;
        Ok(InputReader { piece, pieces, progress })
    }

    fn next_piece(&mut self, buffer: &mut [u8]) -> io::Result<Option<Bytes>> {
        let count = loop {
            let read = if self.length.is_some() { self.file.read_at(buffer, self.offset) } else { self.file.read(buffer) };
            match read {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                result => break result?,
            }
        };

        self.offset += count as u64;
        self.check_unchanged()?;
        Ok((count > 0).then(|| Bytes::copy_from_slice(&buffer[..count])))
    }

    /// Fails if a large file has changed since it was opened. A mix of two versions would be stored with a valid checksum.
    fn check_unchanged(&self) -> io::Result<()> {
        let version = |metadata: &Metadata| (metadata.len(), metadata.modified().ok());
        if self.length.is_some() && version(&self.file.metadata()?) != version(&self.opened) {
            return Err(io::Error::other("it changed while it was being read"));
        }
        Ok(())
    }
}

struct InputReader {
    piece: Bytes,
    pieces: mpsc::Receiver<io::Result<Bytes>>,
    progress: ProgressBar,
}

impl AsyncRead for InputReader {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.piece.is_empty() {
            self.piece = ready!(self.pieces.poll_recv(context)).transpose()?.unwrap_or_default();
        }
        let count = self.piece.len().min(out.remaining());
        out.put_slice(&self.piece.split_to(count));
        self.progress.inc(count as u64);
        Poll::Ready(Ok(()))
    }
}

pub(super) fn unreadable(name: &str, error: &io::Error) -> Exit {
    Exit::new(Exit::USAGE, format!("cannot read {name}: {error}; nothing was written"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncReadExt;

    #[tokio::test]
    async fn a_file_that_changes_while_it_is_read_is_an_error() {
        let (file, path) = tempfile::NamedTempFile::new().unwrap().into_parts();
        let changes: [fn(&File) -> io::Result<()>; 3] =
            [|file| file.set_len(1), |file| file.set_len(3 << 20), |file| file.set_modified(std::time::UNIX_EPOCH)];
        for change in changes {
            file.set_len(2 << 20).unwrap();
            let input = InputFile::open(&path).unwrap();
            change(&file).unwrap();
            let error = input.into_reader(ProgressBar::hidden()).unwrap().read_to_end(&mut Vec::new()).await.unwrap_err();
            assert!(error.to_string().contains("changed"), "{error}");
        }
    }
}
