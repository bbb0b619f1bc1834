//! The read half of a connection: buffering and zero-copy framing.

use super::backlog::Backlog;
use super::connection::Connection;
use super::ledger::{Charge, Class, Ledger};
use super::stream_input::StreamInput;
use crate::limits;
use crate::transport::{Reader, linger};
use crate::wire::{Frame, WireError, declared_frame_bytes, take_frame};
use bytes::{BufMut, BytesMut};
use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use tokio_util::io::poll_read_buf;

/// Reads frames from one connection.
pub(super) struct FrameReader {
    socket: Reader,
    inbox: BytesMut,
    /// Frame size limit.
    frame_bytes_max: usize,
    /// Present for a client, whose frames take their memory from it.
    ledger: Option<Arc<Ledger>>,
    /// Size of the next read, adapted by `next_read_bytes`.
    read_bytes: usize,
    /// When the wait for the rest of a partial frame began.
    partial_since: Option<Instant>,
    /// The memory of a client's partial frame, or of its backlog.
    charge: Option<Charge>,
    /// True if that frame has had to wait for its memory.
    has_waited: bool,
}

thread_local! {
    /// Read buffer shared by the thread's connections. Consecutive reads are adjacent in memory and stay in the CPU cache, unlike
    /// with a buffer per connection.
    static SHARED_BUFFER: RefCell<BytesMut> = RefCell::default();
}

/// Allocation size of the shared read buffer.
const SHARED_BUFFER_BYTES: usize = 64 << 10;
/// Minimum size of a socket read, in bytes: enough for a few dozen small requests.
pub const READ_BYTES_MIN: usize = 8 << 10;

impl FrameReader {
    /// `inbox` holds any bytes received after the handshake.
    pub(super) fn new(socket: Reader, inbox: BytesMut) -> FrameReader {
        FrameReader {
            socket,
            inbox,
            frame_bytes_max: limits::FRAME_BYTES_MAX,
            ledger: None,
            read_bytes: READ_BYTES_MIN,
            partial_since: None,
            charge: None,
            has_waited: false,
        }
    }

    /// Applies the client limits: a smaller frame size, and the ledger.
    pub(super) fn restrict(&mut self, frame_bytes_max: usize, ledger: Arc<Ledger>) {
        self.frame_bytes_max = frame_bytes_max;
        self.ledger = Some(ledger);
    }

    /// Hands the input to a stream, whose memory has its own budget.
    pub(super) fn into_stream_input(self) -> StreamInput {
        // A copy, so that a stream that waits does not keep the shared buffer alive.
        StreamInput::new(self.socket, BytesMut::from(&self.inbox[..]))
    }

    pub(super) fn has_input(&self) -> bool {
        !self.inbox.is_empty()
    }

    /// True if the frame that is arriving has had to wait for memory.
    pub(super) fn has_waited(&self) -> bool {
        self.has_waited
    }

    /// Returns the next frame if it is fully buffered. The caller must charge it from then on.
    pub(super) fn next_frame(&mut self) -> Result<Option<Frame>, WireError> {
        let frame = take_frame(&mut self.inbox, self.frame_bytes_max)?;
        if frame.is_some() {
            self.partial_since = None;
            self.has_waited = false;
            self.charge.take_if(|_| self.inbox.len() <= limits::SOCKET_READ_BYTES_MAX);
        }
        Ok(frame)
    }

    /// Waits for more input. Returns false at end of stream, if a partial frame times out, or if the connection was closed.
    pub(super) async fn read(&mut self, connection: &Connection) -> bool {
        let read = if self.inbox.is_empty() {
            self.read_some(connection).await
        } else {
            let since = *self.partial_since.get_or_insert_with(Instant::now);
            let deadline = since + Duration::from_millis(limits::FRAME_DEADLINE_MS);
            timeout_at(deadline, self.read_rest(connection)).await.ok().flatten().unwrap_or_else(|| {
                tracing::warn!(address = %connection.address, "closed a connection: timed out reading a frame, or waiting for its memory");
                false
            })
        };
        read && !connection.is_closed()
    }

    /// Buffers the input that a hold-up has delayed, as far as the ledger has room.
    pub(super) async fn read_backlog(&mut self, backlog: &mut Backlog) -> io::Result<()> {
        let Some(ledger) = &self.ledger else { return Ok(()) };
        while backlog.has_more(&self.socket, self.inbox.len()).await? && ledger.has_room(Class::Requests, 0) {
            self.inbox.reserve(READ_BYTES_MIN);
            match self.socket.try_read_buf(&mut self.inbox) {
                Ok(0) => break,
                Ok(_) if self.charge.as_ref().is_some_and(|charge| charge.bytes() >= self.inbox.len()) => {}
                Ok(_) => self.charge = Some(ledger.charge(Class::Requests, self.inbox.len())),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Continues a partial frame. A client's large one first waits for all of its memory, so that partial frames cannot fill the
    /// buffers and wait for each other. `None` if it gets none, or if its client pauses while others wait.
    async fn read_rest(&mut self, connection: &Connection) -> Option<bool> {
        let frame_bytes = declared_frame_bytes(&self.inbox).unwrap_or(0).min(self.frame_bytes_max as u64) as usize;
        let Some(ledger) = self.ledger.as_ref().filter(|_| frame_bytes > limits::FREE_BUFFER_BYTES_MAX).cloned() else {
            return Some(self.read_some(connection).await);
        };

        let bytes = limits::REQUEST_COPIES * frame_bytes;
        let class = Class::Requests.for_size(bytes);
        if self.charge.as_ref().is_none_or(|charge| charge.bytes() < bytes) {
            self.charge = None;
            self.charge = ledger.try_take(class, bytes);
        }
        if self.charge.is_none() {
            self.has_waited = true;
            self.charge = Some(ledger.take(class, bytes).await.ok()?);
            self.partial_since = Some(Instant::now());
        }
        ledger.unless_stalled(class, self.partial_since?, self.read_some(connection)).await
    }

    async fn read_some(&mut self, connection: &Connection) -> bool {
        let read = tokio::select! {
            biased;
            read = poll_fn(|context| self.poll_read(context)) => read,
            () = connection.closed() => return false,
        };
        match read {
            Ok(0) | Err(_) => false,
            Ok(read) => {
                self.read_bytes = next_read_bytes(self.read_bytes, read, self.read_bytes);
                true
            }
        }
    }

    /// Appends to the inbox if it holds a partial frame; otherwise reads into the shared buffer.
    fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if !self.inbox.is_empty() {
            let bytes = self.make_room();
            return poll_read_buf(Pin::new(&mut self.socket), context, &mut (&mut self.inbox).limit(bytes));
        }

        let socket = Pin::new(&mut self.socket);
        // An idle connection must not keep the shared buffer alive.
        self.inbox = BytesMut::new();
        SHARED_BUFFER.with_borrow_mut(|buffer| {
            if !buffer.try_reclaim(self.read_bytes) {
                *buffer = BytesMut::with_capacity(self.read_bytes.max(SHARED_BUFFER_BYTES));
            }
            let read = ready!(poll_read_buf(socket, context, &mut (&mut *buffer).limit(self.read_bytes)))?;
            self.inbox = buffer.split();
            Poll::Ready(Ok(read))
        })
    }

    /// Prepares to extend a partial frame, and returns the size of the read. A large frame gets a buffer of exactly its size:
    /// it is not copied as it grows, and its slices keep nothing else alive.
    fn make_room(&mut self) -> usize {
        let large = limits::SOCKET_READ_BYTES_MAX.max(self.inbox.len()) as u64 + 1..=self.frame_bytes_max as u64;
        let Some(bytes) = declared_frame_bytes(&self.inbox).filter(|bytes| large.contains(bytes)) else {
            self.inbox.reserve(self.read_bytes);
            return self.read_bytes;
        };
        if self.inbox.capacity() < bytes as usize {
            let start = std::mem::replace(&mut self.inbox, BytesMut::with_capacity(bytes as usize));
            self.inbox.extend_from_slice(&start);
        }
        // Another large frame is likely to follow, and its first read will be copied.
        self.read_bytes = READ_BYTES_MIN;
        bytes as usize - self.inbox.len()
    }

    /// Discards buffered and incoming data, so that the remote side can read the refusal before the socket closes.
    pub(super) async fn linger(mut self) {
        self.inbox = BytesMut::new();
        self.charge = None;
        linger(&mut self.socket).await;
    }
}

/// The size of the next socket read, in bytes. Doubles after a read that filled `capacity` and halves after a small one, within
/// limits.
pub fn next_read_bytes(current: usize, read: usize, capacity: usize) -> usize {
    if read == capacity {
        (current * 2).min(limits::SOCKET_READ_BYTES_MAX)
    } else if read < current / 4 {
        (current / 2).max(READ_BYTES_MIN)
    } else {
        current
    }
}
