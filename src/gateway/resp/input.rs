//! The receiving half of a connection: bytes that have been read and are not yet commands.

use super::buffer::{CHUNK_BYTES, ChunkedBuffer};
use super::framing::{Bounds, Frame, Framing, FramingError};
use crate::limits::{OWN_BUFFER_BYTES_MIN, SOCKET_READ_BYTES_MAX};
use crate::server::{READ_BYTES_MIN, next_read_bytes};
use crate::transport::Reader;
use bytes::{Bytes, BytesMut};
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::task::Poll;
use tokio_util::io::poll_read_buf;

/// After a larger command the parse buffer is replaced, or an idle connection would keep that much memory (bytes).
const RETAINED_BYTES_MAX: usize = 256 << 10;

/// Buffered input and the parser's state.
#[derive(Default)]
pub(super) struct Input {
    framing: Framing,
    /// The bytes being parsed.
    inbox: BytesMut,
    /// The bytes after `inbox`, read while execution was paused.
    backlog: ChunkedBuffer,
    read_bytes: usize,
    at_eof: bool,
}

impl Input {
    /// Buffered bytes.
    pub(super) fn len(&self) -> usize {
        self.inbox.len() + self.backlog.len()
    }

    /// Bytes buffered by [`Self::read_ahead`].
    pub(super) fn backlog_len(&self) -> usize {
        self.backlog.len()
    }

    /// True once the client has closed its sending side. Commands may still be buffered.
    pub(super) fn at_eof(&self) -> bool {
        self.at_eof
    }

    /// True in the middle of an oversized command.
    pub(super) fn is_discarding(&self) -> bool {
        self.framing.is_discarding()
    }

    /// Reads from the socket after [`Self::next_frame`] has returned `None`, without waiting. True if bytes arrived.
    pub(super) async fn read(&mut self, stream: &mut Reader, bytes_max: usize) -> io::Result<bool> {
        let wanted = self.read_bytes.max(READ_BYTES_MIN);
        self.reserve(wanted);
        let capacity = self.inbox.capacity() - self.inbox.len();
        // Unlike `try_read_buf`, this takes a short read to have emptied the socket, which saves a system call for each pipeline.
        let polled = poll_fn(|context| Poll::Ready(poll_read_buf(Pin::new(&mut *stream), context, &mut self.inbox))).await;
        let Poll::Ready(result) = polled else { return Ok(false) };
        if let Ok(read) = result {
            self.read_bytes = next_read_bytes(wanted, read, capacity).min(bytes_max);
        }
        self.after_read(result)
    }

    /// Frees an empty inbox that has grown beyond the size of its reads.
    pub(super) fn shrink(&mut self) {
        if self.inbox.is_empty() && self.inbox.try_reclaim(2 * self.read_bytes.max(READ_BYTES_MIN) + 1) {
            self.inbox = BytesMut::new();
        }
    }

    /// The size of the buffer that the next read allocates for a large argument, if it does.
    pub(super) fn next_large_buffer(&self) -> Option<usize> {
        self.large_buffer_for(self.read_bytes.max(READ_BYTES_MIN))
    }

    /// Allocates that buffer now.
    pub(super) fn reserve_for_read(&mut self) {
        self.reserve(self.read_bytes.max(READ_BYTES_MIN));
    }

    /// The inbox doubles until a quarter of a large argument has arrived, and then takes that argument's size.
    fn large_buffer_for(&self, further_bytes: usize) -> Option<usize> {
        let arg = self.framing.pending_arg()?;
        let is_full = self.inbox.capacity() - self.inbox.len() < further_bytes;
        // The rest of the command and the last read must not make it double again.
        (is_full && arg.len() >= OWN_BUFFER_BYTES_MIN && self.inbox.len() >= arg.end / 4)
            .then(|| arg.end + 2 * SOCKET_READ_BYTES_MAX)
    }

    /// Makes room in the inbox.
    fn reserve(&mut self, bytes: usize) {
        if let Some(capacity) = self.large_buffer_for(bytes) {
            let received = std::mem::replace(&mut self.inbox, BytesMut::with_capacity(capacity));
            self.inbox.extend_from_slice(&received);
        }
        self.inbox.reserve(bytes);
    }

    /// Reads from the socket into the backlog. True if bytes arrived.
    pub(super) fn read_ahead(&mut self, stream: &Reader) -> io::Result<bool> {
        let result = self.backlog.append(|chunk| {
            chunk.reserve(CHUNK_BYTES - chunk.len());
            stream.try_read_buf(chunk)
        });
        self.after_read(result)
    }

    fn after_read(&mut self, result: io::Result<usize>) -> io::Result<bool> {
        match result {
            Ok(read) => {
                self.at_eof = read == 0;
                Ok(read > 0)
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// The next frame; `None` if it needs more bytes from the socket.
    pub(super) fn next_frame(&mut self, bounds: Bounds) -> Result<Option<Frame>, FramingError> {
        loop {
            if let Some(mut frame) = self.framing.next_frame(&mut self.inbox, bounds)? {
                if !matches!(frame, Frame::Command(_, ..=RETAINED_BYTES_MAX)) {
                    if let Frame::Command(args, bytes) = &mut frame {
                        separate_large_args(args, *bytes + self.inbox.capacity());
                    }
                    self.inbox = BytesMut::from(&self.inbox[..]);
                    self.framing = Framing::default();
                }
                return Ok(Some(frame));
            }

            let chunk_bytes = self.backlog.front().len();
            if chunk_bytes == 0 {
                return Ok(None);
            }
            self.reserve(chunk_bytes);
            self.inbox.extend_from_slice(self.backlog.front());
            self.backlog.consume(chunk_bytes);
        }
    }
}

/// Upholds [`OWN_BUFFER_BYTES_MIN`] for arguments that share a buffer of this size.
#[cold]
fn separate_large_args(args: &mut [Bytes], buffer_bytes: usize) {
    if args.iter().any(|arg| arg.len() >= OWN_BUFFER_BYTES_MIN && arg.len() < buffer_bytes / 8 * 7) {
        // Even a short argument would keep the buffer in memory beside the copies.
        for arg in args {
            *arg = Bytes::copy_from_slice(arg);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_argument_is_copied_only_if_it_does_not_fill_its_buffer() {
        let arg = format!("${OWN_BUFFER_BYTES_MIN}\r\n{}\r\n", "x".repeat(OWN_BUFFER_BYTES_MIN));
        for (count, is_copied) in [(1, false), (2, true)] {
            let mut input = Input::default();
            input.backlog.put_slice(format!("*{}\r\n$4\r\nECHO\r\n{}", count + 1, arg.repeat(count)).as_bytes());
            let Ok(Some(Frame::Command(args, _))) = input.next_frame(Bounds::CLIENT) else { panic!("the command is complete") };
            assert_eq!(args[count].len(), OWN_BUFFER_BYTES_MIN);
            assert!(args.iter().all(|arg| arg.is_unique() == is_copied));
        }
    }

    #[test]
    fn a_large_command_leaves_no_large_buffer_behind() {
        let mut input = Input::default();
        let bytes = format!("*2\r\n$4\r\nECHO\r\n$1000000\r\n{}\r\nPING\r\n", "x".repeat(1_000_000));
        bytes.as_bytes().chunks(10_000).for_each(|piece| input.backlog.append(|chunk| chunk.extend_from_slice(piece)));
        for name in ["ECHO", "PING"] {
            assert!(matches!(input.next_frame(Bounds::CLIENT), Ok(Some(Frame::Command(args, _))) if args[0] == name));
        }
        assert_eq!(input.len(), 0);
        assert!(!input.inbox.try_reclaim(RETAINED_BYTES_MAX));
    }
}
