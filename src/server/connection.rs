//! The write half of a connection: send queue and backpressure.

use super::driver::Signals;
use super::ledger::Charge;
use crate::limits;
use crate::link::BulkQueue;
use crate::transport::Writer;
use crate::wire::{BatchRecord, OpenBatch};
use bytes::{Buf, Bytes, BytesMut};
use std::cell::{Cell, Ref, RefCell};
use std::collections::VecDeque;
use std::io::ErrorKind;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// The front of a long send queue, in pieces. One buffer would be copied whenever it grows, and so take twice the memory.
#[derive(Default)]
struct Pieces {
    buffers: VecDeque<BytesMut>,
    bytes: usize,
}

impl Pieces {
    fn push(&mut self, buffer: BytesMut) {
        self.bytes += buffer.len();
        self.buffers.push_back(buffer);
    }

    /// Removes bytes from the first piece.
    fn advance(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.buffers[0].advance(bytes);
        self.buffers.pop_front_if(|buffer| buffer.is_empty());
    }
}

/// The write half of a connection. Shared by its reader task, the driver and the flusher, which all run on one thread.
pub(super) struct Connection {
    /// Remote `HOST:PORT`, for logs.
    pub(super) address: String,
    socket: Arc<Writer>,
    /// Encoded frames that wait for the flusher.
    queue: RefCell<BytesMut>,
    /// The frames that precede those.
    earlier: RefCell<Pieces>,
    /// The batch frame at the end of the queue, until any of the queue is written.
    batch: Cell<OpenBatch>,
    /// Only links use it.
    bulk: RefCell<BulkQueue>,
    /// The size of the largest frame since the queues were last empty.
    largest_frame: Cell<usize>,
    /// When the queue was last long. `None` if a large buffer is freed at once.
    last_burst: Cell<Option<Instant>>,
    /// The unsent bytes of a client. The driver charges those of the links together.
    charge: Option<Charge>,
    /// Whether the connection is in the flusher's list.
    flush_scheduled: Cell<bool>,
    /// A write would have blocked, so a dedicated task is draining the queue.
    blocked: Cell<bool>,
    closed: Cell<bool>,
    /// Whether the reader is paused by backpressure.
    paused: Cell<bool>,
    /// Wakes the reader task when backpressure eases or the connection closes.
    wake: Notify,
    written_bytes: Cell<u64>,
    /// Present while the driver waits for a blocked queue to advance.
    progress: Cell<Option<Rc<Signals>>>,
}

impl Connection {
    pub(super) fn new(address: String, socket: Writer, charge: Option<Charge>) -> Rc<Connection> {
        Rc::new(Connection {
            address,
            socket: Arc::new(socket),
            batch: Cell::default(),
            queue: RefCell::default(),
            earlier: RefCell::default(),
            bulk: RefCell::default(),
            largest_frame: Cell::new(0),
            last_burst: Cell::new(None),
            charge,
            flush_scheduled: Cell::new(false),
            blocked: Cell::new(false),
            closed: Cell::new(false),
            paused: Cell::new(false),
            wake: Notify::new(),
            written_bytes: Cell::new(0),
            progress: Cell::new(None),
        })
    }

    /// The socket, for a stream, which writes to it directly while the queue is empty.
    pub(super) fn socket(&self) -> Arc<Writer> {
        self.socket.clone()
    }

    /// Saves regrowing the queue for every few large values. Only for links, where gossip causes the write that frees it.
    pub(super) fn keep_buffer_between_bursts(&self) {
        self.last_burst.set(Some(Instant::now()));
    }

    /// Lets `encode` append to the queue. Returns true if the caller must add this connection to the flusher's list.
    pub(super) fn queue(&self, encode: impl FnOnce(&mut BytesMut)) -> bool {
        if self.closed.get() {
            return false;
        }

        let mut queue = self.queue.borrow_mut();
        if queue.len() >= if self.charge.is_some() { CLIENT_PIECE_BYTES } else { PIECE_BYTES } {
            self.earlier.borrow_mut().push(std::mem::take(&mut queue));
            self.batch.take();
        }

        let before = queue.len();
        encode(&mut queue);
        if let Some(charge) = &self.charge {
            charge.add(queue.len() - before);
        }
        self.largest_frame.update(|largest| largest.max(queue.len() - before));
        !self.flush_scheduled.replace(true)
    }

    /// Like [`Connection::queue`], for a message that may share a frame with its neighbours.
    #[inline]
    pub(super) fn queue_record(&self, record: &BatchRecord) -> bool {
        self.queue(|out| self.batch.set(self.batch.get().append(record, out)))
    }

    /// Like [`Connection::queue`], for a frame that later ones may overtake. See [`BulkQueue::push`].
    pub(super) fn queue_bulk(&self, frame: Bytes) -> bool {
        if self.closed.get() {
            return false;
        }
        self.largest_frame.update(|largest| largest.max(frame.len()));
        self.bulk.borrow_mut().push(frame);
        !self.flush_scheduled.replace(true)
    }

    /// The tail of the queue, which must hold at least `bytes` bytes.
    fn queue_tail(&self, bytes: usize) -> Ref<'_, [u8]> {
        Ref::map(self.queue.borrow(), |queue| &queue[queue.len() - bytes..])
    }

    pub(super) fn queued_bytes(&self) -> usize {
        self.urgent_bytes() + self.bulk.borrow().bytes()
    }

    /// True if more than `bytes_max` are queued. A small limit stretches for very large frames, since a round sends its batch twice.
    pub(super) fn is_overflowing(&self, bytes_max: usize) -> bool {
        let stretched = (bytes_max + 2 * self.largest_frame.get()).min(2 * limits::FRAME_BYTES_MAX);
        self.queued_bytes() > bytes_max.max(stretched)
    }

    /// The part of the queued bytes that a new frame would not overtake.
    pub(super) fn urgent_bytes(&self) -> usize {
        self.earlier.borrow().bytes + self.queue.borrow().len()
    }

    /// All that the socket has taken from the queue so far.
    pub(super) fn written_bytes(&self) -> u64 {
        self.written_bytes.get()
    }

    /// Requests one flush when the socket next takes more of a blocked queue.
    pub(super) fn request_flush_on_progress(&self, signals: Rc<Signals>) {
        self.progress.set(Some(signals));
    }

    /// Writes as much of the queue as the socket accepts, usually in one system call, and spawns a task to drain the rest.
    pub(super) fn flush(self: &Rc<Self>) {
        self.flush_scheduled.set(false);
        if self.blocked.get() || self.closed.get() {
            return;
        }
        if self.try_write() {
            self.largest_frame.set(0);
            self.resume();
        } else {
            self.blocked.set(true);
            tokio::task::spawn_local(drain(self.clone()));
        }
    }

    /// Writes without blocking. Returns true if the queue is now empty or the connection closed.
    fn try_write(&self) -> bool {
        let mut queue = self.queue.borrow_mut();
        self.batch.take();
        if queue.len() > RETAINED_BYTES_MAX {
            self.last_burst.set(self.last_burst.get().map(|_| Instant::now()));
        }

        let mut earlier = self.earlier.borrow_mut();
        let mut bulk = self.bulk.borrow_mut();
        loop {
            bulk.refill(&mut queue);
            let next = earlier.buffers.front().unwrap_or(&queue);
            if next.is_empty() {
                break;
            }

            match self.socket.try_write(next) {
                Ok(written) => {
                    if earlier.bytes > 0 {
                        earlier.advance(written);
                    } else {
                        queue.advance(written);
                    }
                    self.written_bytes.update(|bytes| bytes + written as u64);
                    bulk.on_written(written);
                    self.release(written);
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return false,
                Err(error) => {
                    tracing::debug!(address = %self.address, %error, "write to a connection failed");
                    drop((queue, earlier, bulk));
                    self.close();
                    return true;
                }
            }
        }

        // Release the memory left by a burst. `capacity` would miss the part that has been written.
        if queue.try_reclaim(RETAINED_BYTES_MAX + 1) && self.last_burst.get().is_none_or(|last| last.elapsed() > BURST_GAP_MAX) {
            *queue = BytesMut::new();
        }
        true
    }

    /// Closes the connection. Its reader task then exits and deregisters it from the driver.
    pub(super) fn close(&self) {
        self.closed.set(true);
        self.release(self.urgent_bytes());
        self.queue.take();
        self.earlier.take();
        self.bulk.take();
        self.wake.notify_one();
    }

    fn release(&self, bytes: usize) {
        if let Some(charge) = &self.charge {
            charge.release(bytes);
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.closed.get()
    }

    /// Waits until the connection is closed.
    pub(super) async fn closed(&self) {
        while !self.closed.get() {
            self.wake.notified().await;
        }
    }

    /// Waits until backpressure may have eased or the connection is closed.
    pub(super) async fn paused(&self) {
        self.paused.set(true);
        self.wake.notified().await;
        self.paused.set(false);
    }

    /// Wakes a paused reader to recheck its limits.
    pub(super) fn resume(&self) {
        if self.paused.get() {
            self.wake.notify_one();
        }
    }
}

/// Encodes a frame once and queues it on several connections. Calls `schedule_flush` for each one that must be added to the
/// flusher's list.
pub(super) fn queue_for_all<'a>(
    connections: impl Iterator<Item = &'a Rc<Connection>>,
    encode: impl Fn(&mut BytesMut),
    mut schedule_flush: impl FnMut(&Rc<Connection>),
) {
    let mut encoded: Option<(&Connection, usize)> = None;
    // A closed connection queues nothing, so it cannot be the source of the copy.
    for connection in connections.filter(|connection| !connection.is_closed()) {
        let before = connection.queued_bytes();
        let needs_flush = connection.queue(|out| match encoded {
            Some((other, bytes)) => out.extend_from_slice(&other.queue_tail(bytes)),
            None => encode(out),
        });
        encoded.get_or_insert((connection, connection.queued_bytes() - before));
        if needs_flush {
            schedule_flush(connection);
        }
    }
}

/// From this length, the queue goes on in a new buffer.
const PIECE_BYTES: usize = 2 << 20;
/// The same for a client. Its charge ends as bytes are sent, but they stay in memory until their whole piece is.
const CLIENT_PIECE_BYTES: usize = 256 << 10;
/// A queue with a larger capacity is freed once it is empty.
const RETAINED_BYTES_MAX: usize = 1 << 20;
/// How long a link keeps such a queue for another burst.
const BURST_GAP_MAX: Duration = Duration::from_millis(200);

impl Drop for Connection {
    fn drop(&mut self) {
        self.close();
    }
}

/// Drains the queue as the socket becomes writable. Closes a connection that makes no progress within `DRAIN_DEADLINE_MS`.
async fn drain(connection: Rc<Connection>) {
    let drain_timeout = Duration::from_millis(limits::DRAIN_DEADLINE_MS);
    loop {
        let writable = tokio::time::timeout(drain_timeout, connection.socket.writable()).await;
        // The flusher runs on this thread, and so after the write.
        if let Some(signals) = connection.progress.take() {
            signals.request_flush();
        }

        match writable {
            Ok(Ok(())) if connection.is_closed() => break,
            Ok(Ok(())) if connection.try_write() => break,
            Ok(Ok(())) => connection.resume(),
            Ok(Err(_)) => {
                connection.close();
                break;
            }
            Err(_) => {
                tracing::warn!(address = %connection.address, "closed a connection: the remote side is not reading");
                connection.close();
                break;
            }
        }
    }
    connection.blocked.set(false);
    connection.resume();
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::{Class, Ledger};
    use crate::transport::Socket;
    use tokio::io::AsyncReadExt;
    use tokio::net::{TcpListener, TcpStream};

    async fn connection(listener: &TcpListener) -> Rc<Connection> {
        let address = listener.local_addr().expect("the listener has an address");
        let (socket, accepted) = tokio::join!(TcpStream::connect(address), listener.accept());
        accepted.expect("accept succeeds");
        Connection::new(address.to_string(), Socket::plaintext(socket.expect("connect succeeds")).writer, None)
    }

    #[tokio::test]
    async fn a_long_queue_is_held_in_pieces_and_arrives_in_order() {
        const FRAME_BYTES: usize = 900_000;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (socket, accepted) = tokio::join!(TcpStream::connect(listener.local_addr().unwrap()), listener.accept());
        let ledger = Ledger::new(1 << 30);
        let connection =
            Connection::new(String::new(), Socket::plaintext(socket.unwrap()).writer, Some(ledger.charge(Class::Native, 0)));

        let frames = Vec::from_iter((0..20).map(|number| vec![number; FRAME_BYTES]));
        for frame in &frames {
            connection.queue(|out| out.extend_from_slice(frame));
            assert!(connection.queue.borrow().len() < PIECE_BYTES + FRAME_BYTES);
        }
        let expected = frames.concat();
        assert_eq!([connection.queued_bytes(), ledger.total()], [expected.len(); 2]);

        let (mut remote, _) = accepted.unwrap();
        let mut received = vec![0; expected.len()];
        let ((), read) = tokio::join!(drain(connection.clone()), remote.read_exact(&mut received));
        assert!(read.is_ok() && received == expected);
        assert_eq!([connection.queued_bytes(), ledger.total()], [0; 2]);
    }

    #[tokio::test]
    async fn a_broadcast_is_queued_on_every_open_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let connections = [connection(&listener).await, connection(&listener).await, connection(&listener).await];
        connections[0].close();
        let mut scheduled = 0;
        queue_for_all(connections.iter(), |out| out.extend_from_slice(b"frame"), |_| scheduled += 1);
        assert_eq!((connections.each_ref().map(|connection| connection.queued_bytes()), scheduled), ([0, 5, 5], 2));
        assert_eq!(&*connections[2].queue_tail(5), b"frame");
    }
}
