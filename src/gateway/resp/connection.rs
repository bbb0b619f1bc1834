//! A client connection. One task parses commands, runs them through the queue and writes the responses in order, batching those
//! that are ready.
//!
//! Many clients write a whole pipeline before they read a reply, so plain backpressure would deadlock with them. While replies are
//! blocked, the connection reads ahead within the buffer budget. If that is not enough, it rejects the rest of the pipeline.

use super::buffer::ChunkedBuffer;
use super::command::{self, Step};
use super::framing::{Bounds, Frame};
use super::frontend::{Gate, add};
use super::input::Input;
use super::queue::Queue;
use super::response::{Answer, Protocol};
use super::session::Session;
use crate::limits;
use crate::server::linger;
use std::future::poll_fn;
use std::io::{ErrorKind, Result};
use std::net::SocketAddr;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until};

/// The reply to each command of a pipeline that did not fit the buffer budget.
const REJECTED: &str =
    "ERR not executed: the pipeline exceeds this peer's client buffers; send smaller pipelines or raise --memory";
/// Polling interval while waiting for the shared buffer budget.
const MEMORY_PAUSE: Duration = Duration::from_millis(20);

struct Connection {
    gate: Rc<Gate>,
    stream: TcpStream,
    session: Session,
    input: Input,
    queue: Queue,
    out: ChunkedBuffer,
    /// Set while commands are rejected: the number of [`REJECTED`] replies that follow those in `queue`.
    rejected: Option<u64>,
    /// Bytes that this connection has charged to the shared buffer budget.
    held: usize,
    /// Accept no more commands, and close once all responses are sent.
    closing: bool,
    /// Timer starts: `unfinished` for a partial command, `stuck` for blocked responses.
    unfinished: Option<Instant>,
    stuck: Option<Instant>,
}

/// An event that wakes the connection loop.
enum Event {
    /// The oldest command has completed.
    Answered,
    Readable,
    Writable,
    /// Shutdown has begun.
    Stopping,
    /// A timer has expired.
    Late,
}

/// Serves one client until either side closes the connection.
pub(super) async fn serve(gate: Rc<Gate>, stream: TcpStream, address: SocketAddr) {
    // Best-effort: Nagle's algorithm would delay responses until earlier ones are acknowledged.
    let _ = stream.set_nodelay(true);
    add(&gate.counts.connections, 1);
    let connection = Connection {
        session: Session::new(&gate, address, &stream),
        gate,
        stream,
        input: Input::default(),
        queue: Queue::default(),
        out: ChunkedBuffer::default(),
        rejected: None,
        held: 0,
        closing: false,
        unfinished: None,
        stuck: None,
    };
    if let Err(error) = connection.run().await {
        tracing::debug!(%address, %error, "RESP connection ended");
    }
}

impl Connection {
    async fn run(mut self) -> Result<()> {
        let gate = self.gate.clone();
        let stopping = gate.door.stopping();
        tokio::pin!(stopping);
        loop {
            let starved = self.take_commands();
            self.collect();
            self.write()?;
            self.count();
            let is_drained = self.queue.is_empty() && self.out.is_empty();
            if is_drained && self.rejected == Some(0) && starved {
                self.rejected = None;
            }
            if is_drained && self.closing && self.rejected.is_none() {
                return self.part().await;
            }
            let room = self.has_room();
            if (!starved && room) || (is_drained && self.rejected.is_some()) {
                // Let other tasks run between batches.
                tokio::task::yield_now().await;
                continue;
            }
            if !room {
                // Do not time out a partial command while our own backpressure pauses reading.
                self.unfinished = None;
            }
            let takes = self.takes_answers();
            let wants_input = room || (!takes && !self.closing && !self.input.at_eof() && self.session.is_welcome());
            let reads = wants_input && if room { self.may_read() } else { self.may_read_ahead() };
            let lacks_memory = wants_input && !reads;
            let deadline = self.deadline(lacks_memory);
            let event = tokio::select! {
                biased;
                () = poll_fn(|context| answered(&mut self.queue, takes, context)), if !self.queue.is_empty() => Event::Answered,
                ready = self.stream.readable(), if reads => ready.map(|()| Event::Readable)?,
                ready = self.stream.writable(), if !self.out.is_empty() => ready.map(|()| Event::Writable)?,
                () = &mut stopping, if !self.closing => Event::Stopping,
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => Event::Late,
            };
            match event {
                Event::Answered | Event::Writable => {}
                Event::Readable => {
                    let received = if room { self.input.read(&self.stream)? } else { self.input.read_ahead(&self.stream)? };
                    if received {
                        self.stuck = None;
                    }
                    if !room || self.rejected.is_some() || self.input.is_discarding() {
                        // This input starts no command, so nothing else would make a fast sender share the thread.
                        tokio::task::yield_now().await;
                    }
                }
                Event::Stopping => self.closing = true,
                Event::Late if lacks_memory && self.rejected.is_none() && is_over(self.stuck, limits::DRAIN_DEADLINE_MS) => {
                    (self.rejected, self.stuck) = (Some(0), None);
                }
                Event::Late => {
                    if let Some(reason) = self.overdue() {
                        tracing::debug!(address = %self.session.visitor.address, reason, "closed a Redis connection");
                        return Ok(());
                    }
                }
            }
        }
    }

    /// Closes with a linger, so that a client that is still sending can read the last response.
    async fn part(mut self) -> Result<()> {
        self.input = Input::default();
        self.count();
        self.stream.shutdown().await?;
        linger(&mut self.stream).await;
        Ok(())
    }

    /// Dispatches buffered commands while there is capacity. Returns true if more input is needed or the connection is closing.
    fn take_commands(&mut self) -> bool {
        let mut taken = 0;
        while !self.closing {
            if !self.has_room() || taken > limits::RESP_IN_FLIGHT_MAX {
                return false;
            }
            let bounds = if self.session.is_welcome() { Bounds::CLIENT } else { Bounds::STRANGER };
            match self.input.next_frame(bounds) {
                Ok(Some(frame)) => {
                    taken += 1;
                    self.unfinished = None;
                    self.gate.release_overdraft(self.session.visitor.id);
                    self.dispatch(frame);
                }
                // After its last command the client may still want its replies.
                Ok(None) if self.input.at_eof() => self.closing = true,
                Ok(None) => {
                    let is_partial = self.input.len() > 0 || self.input.is_discarding();
                    self.unfinished = is_partial.then(|| self.unfinished.unwrap_or_else(Instant::now));
                    return true;
                }
                // A queued reply would overtake those of the rejected commands.
                Err(_) if self.rejected.is_some() => self.closing = true,
                Err(error) => {
                    self.queue.answer(Answer::error(format!("ERR Protocol error: {error}")), self.session.protocol);
                    self.closing = true;
                }
            }
        }
        true
    }

    fn dispatch(&mut self, frame: Frame) {
        add(&self.gate.counts.commands, 1);
        match (frame, &mut self.rejected) {
            (Frame::Command(words, _), _) if command::is_http(&words) => {
                self.gate.warn_of_http(&self.session.visitor.address);
                self.closing = true;
            }
            (frame, Some(rejected)) => {
                *rejected += 1;
                // The session must still see where a transaction starts and ends.
                if let Frame::Command(words, _) = frame
                    && let Some(command) = command::find(&words[0])
                {
                    self.session.refuse(command.name, REJECTED);
                }
            }
            (Frame::Oversized(limit), None) => self.queue.answer(Answer::error(format!("ERR {limit}")), self.session.protocol),
            (Frame::Command(words, bytes), None) => match command::begin(&self.gate, &mut self.session, words) {
                Step::Answer(answer, protocol) => self.queue.answer(answer, protocol),
                Step::Work(work, touches) => self.queue.push(work, touches, self.session.protocol, bytes),
                Step::Close(answer, protocol) => {
                    self.queue.answer(answer, protocol);
                    self.closing = true;
                }
            },
        }
    }

    /// True if one more command may begin, or be rejected.
    fn has_room(&self) -> bool {
        let own = self.queue.foreseen_bytes() + self.out.len();
        let fits = self.queue.weight() < limits::RESP_IN_FLIGHT_MAX
            && (self.queue.is_empty() || own < limits::RESP_IN_FLIGHT_BYTES_MAX)
            && self.takes_answers();
        !self.closing && (fits || self.rejected.is_some())
    }

    /// True if the budget allows reading the next command. Commands already received run regardless, or no memory would be freed.
    fn may_read(&self) -> bool {
        let id = self.session.visitor.id;
        // Rejected commands add nothing to the pending replies.
        let held = if self.rejected.is_some() { self.input.len() } else { self.held };
        if self.gate.held() <= self.gate.budget() || held <= limits::UNFINISHED_BYTES_SMALL {
            self.gate.release_overdraft(id);
            return true;
        }
        held == self.input.len() && self.gate.claim_overdraft(id)
    }

    /// True if the budget allows buffering more of a blocked pipeline. An eighth stays free for clients that read their replies.
    fn may_read_ahead(&self) -> bool {
        self.gate.held() < self.gate.budget() / 8 * 7
    }

    /// True while the output buffer can take another response.
    ///
    /// A blocked pipeline must be buffered as commands or as replies, and either may be far smaller. Letting the replies grow with
    /// the backlog takes at most twice the smaller size.
    fn takes_answers(&self) -> bool {
        self.out.len() < limits::CLIENT_PAUSE_BYTES || (self.out.len() < self.input.backlog_len() && self.may_read_ahead())
    }

    /// The next reply in command order, if it is ready.
    fn next_answer(&mut self) -> Option<(Answer, Protocol)> {
        match &mut self.rejected {
            Some(count @ 1..) if self.queue.is_empty() => {
                *count -= 1;
                Some((Answer::error(REJECTED), self.session.protocol))
            }
            _ => self.queue.take(),
        }
    }

    /// Encodes ready responses into the output buffer, in command order.
    fn collect(&mut self) {
        while self.takes_answers()
            && let Some((answer, protocol)) = self.next_answer()
        {
            if matches!(answer, Answer::Error(_)) {
                add(&self.gate.counts.errors, 1);
            }
            self.out.append(|chunk| answer.write(protocol, chunk));
            // The client may be blocked in a write until its earlier commands have run.
            self.stuck = None;
        }
    }

    /// Writes buffered output until the socket would block.
    fn write(&mut self) -> Result<()> {
        while !self.out.is_empty() {
            match self.stream.try_write(self.out.front()) {
                Ok(written) => {
                    self.out.consume(written);
                    self.stuck = None;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.stuck.get_or_insert_with(Instant::now);
                    return Ok(());
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Updates this connection's charge against the shared buffer budget.
    fn count(&mut self) {
        let now = self.input.len() + self.queue.bytes() + self.out.len();
        self.gate.hold(self.held, now);
        self.held = now;
    }

    /// The connection's timers as `(start, timeout in milliseconds, close reason)`.
    fn patience(&self) -> [(Option<Instant>, u64, &'static str); 3] {
        [
            (self.unfinished, limits::FRAME_DEADLINE_MS, "timed out reading a command"),
            (self.stuck, limits::DRAIN_DEADLINE_MS, "the client is not reading its responses"),
            (self.session.stranger_since(), limits::RESP_AUTH_DEADLINE_MS, "the client did not authenticate in time"),
        ]
    }

    /// The time of the next timeout or memory budget poll.
    fn deadline(&self, lacks_memory: bool) -> Option<Instant> {
        let ends = self.patience().into_iter().filter_map(|(since, ms, _)| Some(since? + Duration::from_millis(ms)));
        ends.chain(lacks_memory.then(|| Instant::now() + MEMORY_PAUSE)).min()
    }

    /// The close reason, if a timeout has expired.
    fn overdue(&self) -> Option<&'static str> {
        self.patience().into_iter().find_map(|(since, ms, what)| is_over(since, ms).then_some(what))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.gate.hold(self.held, 0);
        self.gate.release_overdraft(self.session.visitor.id);
    }
}

fn is_over(since: Option<Instant>, ms: u64) -> bool {
    since.is_some_and(|since| since.elapsed() >= Duration::from_millis(ms))
}

/// Polls the queued commands. Ready only if a response is available and the output buffer can take it; otherwise the connection
/// loop would spin and starve every other task on this thread.
fn answered(queue: &mut Queue, takes: bool, context: &mut Context<'_>) -> Poll<()> {
    match queue.poll(context) {
        Poll::Ready(()) if takes => Poll::Ready(()),
        _ => Poll::Pending,
    }
}
