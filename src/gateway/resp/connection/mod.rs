//! A client connection. One task parses commands, runs them through the queue and writes the responses in order, batching those
//! that are ready.
//!
//! Many clients write a whole pipeline before they read a reply, so plain backpressure would deadlock with them. While replies are
//! blocked, the connection reads ahead within the buffer budget. If that is not enough, it rejects the rest of the pipeline.

use super::buffer::ChunkedBuffer;
use super::command_stats::Unanswered;
use super::encoding::Protocol;
use super::framing::{Bounds, Frame};
use super::frontend::{PerThread, Shared, add};
use super::input::Input;
use super::large_reads::LargeReads;
use super::script_host::{Output, ScriptHost};
use super::sentinel::Arrival;
use super::session::Session;
use super::streamed::StreamedReply;
use super::subscriptions::MESSAGE_BUFFER_BYTES_MAX;
use crate::abandonment::ConnectionWatch;
use crate::limits;
use crate::message::Failure;
use crate::ops::redis::{self, Args, Connection as _, Queue, Response, Step};
use crate::server::{Backlog, Dropped, LocalClient, limit_unsent, linger, on_behalf_of};
use crate::transport::Socket;
use bytes::Bytes;
use futures_util::FutureExt;
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::io::{Error, ErrorKind, Result};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, sleep_until};

/// The reply to each command of a pipeline that did not fit the buffer budget.
const REJECTED: &str = "not executed: the pipeline exceeds this peer's client buffers; send smaller pipelines or raise --memory";
/// Polling interval while waiting for the shared buffer budget.
const MEMORY_POLL_INTERVAL: Duration = Duration::from_millis(20);

struct Connection {
    shared: Arc<Shared>,
    socket: Socket,
    watch: Arc<ConnectionWatch>,
    backlog: Backlog,
    session: Session,
    input: Input,
    queue: Queue<Protocol>,
    /// One for each response of `queue`.
    unanswered: Unanswered,
    scripts: Rc<ScriptHost>,
    /// The reply that follows `out` and precedes those in `queue`.
    streamed: StreamedReply,
    out: ChunkedBuffer,
    /// Set while commands are rejected: the number of [`REJECTED`] replies that follow those in `queue`.
    rejected: Option<u64>,
    /// Bytes that this connection has charged to the shared buffer budget.
    buffered_bytes: usize,
    /// Accept no more commands, and close once all responses are sent.
    closing: bool,
    /// True once the client can no longer receive. Its commands still run, and their replies are dropped.
    is_reset: bool,
    /// Timer starts: `partial_since` for a partial command, `blocked_since` for blocked responses.
    partial_since: Option<Instant>,
    blocked_since: Option<Instant>,
    /// When the leases of the objects in waiting replies are due.
    renew_at: Option<Instant>,
}

/// An event that wakes the connection loop.
enum Event {
    /// The oldest command has completed.
    Completed,
    /// A streamed reply has advanced or failed.
    Streamed(std::result::Result<(), Failure>),
    Readable,
    Writable,
    /// A subscriber has messages, or has lost some.
    Published(std::result::Result<(), Dropped>),
    /// The messages in which this peer offers itself to Sentinel clients.
    Switched(Vec<Bytes>),
    /// Shutdown has begun, or the peer sends its clients elsewhere.
    Stopping,
    /// Another connection waits for the memory that this one's blocked reply takes.
    OverdraftWanted,
    /// A timer has expired.
    Timeout,
}

/// Serves one client until either side closes the connection.
pub(super) async fn serve(thread: Rc<PerThread>, socket: Socket, address: SocketAddr) {
    add(&thread.shared.stats.connections, 1);

    // This fails only if the connection has been reset.
    let Ok(local) = socket.tcp().local_addr() else { return };

    let watch = thread.authenticator.unrestricted().watch_connection(&socket.writer);
    let queue = Queue::default();
    let scripts = Rc::new(ScriptHost::new(thread.shared.clone(), queue.turn()));
    let large_reads = Arc::new(LargeReads::new(thread.shared.clone(), queue.turn(), watch.clone()));
    let mut session = Session::new(&thread, address, Arrival { local, is_tls: socket.is_tls() }, large_reads);
    session.commands.set_script_host(scripts.clone());
    session.commands.turn = queue.turn();

    let mut connection = Connection {
        watch: watch.clone(),
        backlog: Backlog::default(),
        session,
        shared: thread.shared.clone(),
        socket,
        input: Input::default(),
        queue,
        unanswered: Unanswered::default(),
        scripts,
        streamed: StreamedReply::default(),
        out: ChunkedBuffer::default(),
        rejected: None,
        buffered_bytes: 0,
        closing: false,
        is_reset: false,
        partial_since: None,
        blocked_since: None,
        renew_at: None,
    };
    if let Err(error) = on_behalf_of(watch.clone(), connection.run(thread.authenticator.unrestricted())).await {
        tracing::debug!(%address, %error, "RESP connection ended");
    }
    // The writes that have started stay within the connection's budget until they end.
    connection.queue.abandon();
    connection.scripts.set_output(Output::Closed);
    connection.session.large_reads.on_drained();
    on_behalf_of(watch, poll_fn(|context| connection.queue.poll(context))).await;
}

/// A timeout that closes the connection.
struct Timer {
    /// `None` while it is not running.
    since: Option<Instant>,
    timeout_ms: u64,
    /// Logged when it expires.
    reason: &'static str,
}

impl Connection {
    async fn run(&mut self, lifecycle: &LocalClient) -> Result<()> {
        let shared = self.shared.clone();
        let mut evictions = shared.sentinel.monitor.evictions();
        let stopping = async {
            tokio::select! {
                biased;
                () = lifecycle.stopping() => {}
                _ = evictions.changed() => {}
            }
        };
        tokio::pin!(stopping);

        loop {
            if self.backlog.is_due(&self.watch) && self.input.len() > 0 && self.session.is_authenticated() {
                Box::pin(self.read_backlog()).await.or_else(|error| self.on_socket_error(error))?;
            }

            // First, so that a client that keeps its pipeline full still gets messages.
            self.queue_messages();
            let needs_input = self.dispatch_buffered();
            self.encode_responses();
            // Before the client has a reply, or its next command at another thread could find the memory still free.
            self.update_budget();
            self.write()?;
            self.update_budget();
            self.renew_leases();

            let is_drained = self.queue.is_empty() && !self.streamed.is_active() && self.out.is_empty();
            if is_drained && self.rejected == Some(0) && needs_input {
                self.rejected = None;
            }
            if is_drained && self.closing && self.rejected.is_none() {
                return self.close().await;
            }

            let has_capacity = self.has_capacity();
            if (!needs_input && has_capacity) || (is_drained && self.rejected.is_some()) {
                // Let other tasks run between batches.
                tokio::task::yield_now().await;
                continue;
            }
            if !has_capacity {
                // Do not time out a partial command while our own backpressure pauses reading.
                self.partial_since = None;
            }

            let can_buffer = self.can_buffer_response();
            let wants_input =
                has_capacity || (!can_buffer && !self.closing && !self.input.at_eof() && self.session.is_authenticated());
            let reads = wants_input && if has_capacity { self.may_read() } else { self.shared.has_spare_budget() };
            let lacks_memory = wants_input && !reads;
            let deadline = self.deadline(lacks_memory);

            let is_streaming = self.streamed.is_active();
            let client = self.session.commands.backend();
            self.scripts.set_output(self.output());
            let takes_messages = self.takes_messages();
            let follows_switches = takes_messages && self.session.subscriptions.follows_switches();
            let blocks_overdraft = self.blocked_since.is_some() && self.session.large_reads.is_sending_overdraft();
            let event = tokio::select! {
                biased;
                () = poll_fn(|context| poll_response(&mut self.queue, can_buffer && !is_streaming, context)),
                    if !self.queue.is_empty() => Event::Completed,
                result = poll_fn(|context| self.streamed.poll(client, &shared.stats, &mut self.out, context)),
                    if can_buffer && is_streaming => Event::Streamed(result),
                // Before input: a stopping peer would refuse a command that the client can instead resend to another.
                () = &mut stopping, if !self.closing => Event::Stopping,
                ready = self.socket.reader.readable(), if reads => ready.map(|()| Event::Readable)?,
                ready = self.socket.writer.writable(), if !self.out.is_empty() => ready.map(|()| Event::Writable)?,
                () = self.session.expulsion.as_mut() => return Ok(()),
                payloads = self.session.sentinel.next_switch(), if follows_switches => Event::Switched(payloads),
                ready = poll_fn(|context| self.session.subscriptions.poll(takes_messages, context)) => Event::Published(ready),
                () = async { shared.overdraft_wanted.notified().await }, if blocks_overdraft => Event::OverdraftWanted,
                () = async { sleep_until(deadline.unwrap_or_else(Instant::now)).await }, if deadline.is_some() => Event::Timeout,
            };

            // Until this thread polls its sockets, a subscriber cannot tell that its own has room again. A publisher could read
            // many times as much in one turn.
            if matches!(event, Event::Completed | Event::Readable) && self.session.local_client().has_message_backlog() {
                tokio::task::yield_now().await;
            }

            match event {
                Event::Completed | Event::Writable => {}
                Event::Streamed(Ok(())) => self.blocked_since = None,
                Event::Streamed(Err(failure)) => self.abandon_reply(&failure.message),
                Event::Readable => {
                    self.session.local_client().detect_pause();
                    if self.queue.is_empty() && self.input.len() == 0 {
                        self.watch.on_first_request();
                    }

                    let received = if has_capacity {
                        self.input.read(&mut self.socket.reader).await
                    } else {
                        self.input.read_ahead(&self.socket.reader)
                    };
                    match received {
                        Ok(true) => self.blocked_since = None,
                        Ok(false) => {}
                        Err(error) => self.on_socket_error(error)?,
                    }

                    if !has_capacity || self.rejected.is_some() || self.input.is_discarding() {
                        // This input starts no command, so nothing else would make a fast sender share the thread.
                        tokio::task::yield_now().await;
                    }
                }
                // Nothing else would make a subscriber that always has messages share the thread.
                Event::Published(Ok(())) => tokio::task::coop::consume_budget().await,
                Event::Published(Err(Dropped::Gap)) => {
                    tracing::warn!(address = %self.session.info.address, "closed a Redis subscriber that had missed another peer's message");
                    return Ok(());
                }
                Event::Published(Err(Dropped::Overflow)) => {
                    add(&self.shared.stats.slow_subscribers, 1);
                    tracing::warn!(address = %self.session.info.address, "closed a Redis subscriber that had fallen too far behind");
                    return Ok(());
                }
                Event::Switched(payloads) => self.queue_notice(self.session.subscriptions.switch_messages(payloads)),
                Event::Stopping => {
                    self.queue_messages();
                    self.closing = true;
                }
                Event::OverdraftWanted => {
                    if has_expired(self.blocked_since, limits::RESP_OVERDRAFT_STALL_MS) {
                        tracing::warn!(address = %self.session.info.address, "closed a Redis client that held up others");
                        return Ok(());
                    }
                }
                Event::Timeout
                    if lacks_memory && self.rejected.is_none() && has_expired(self.blocked_since, limits::DRAIN_DEADLINE_MS) =>
                {
                    self.rejected = Some(0);
                    self.blocked_since = None;
                }
                Event::Timeout => {
                    if let Some(reason) = self.timeout_reason() {
                        tracing::debug!(address = %self.session.info.address, reason, "closed a Redis connection");
                        return Ok(());
                    }
                }
            }
        }
    }

    /// True if published messages may join the replies. Otherwise they wait in the mailbox, where their limit applies.
    fn takes_messages(&self) -> bool {
        let is_open = !self.session.subscriptions.is_empty() && !self.closing && self.rejected.is_none();
        is_open && self.out.len() < self.session.subscriptions.portion_bytes() && self.has_capacity()
    }

    /// True for a subscriber that holds no more than its messages need. It may pause for as long as its backlog fits the mailbox.
    fn may_stall(&self) -> bool {
        let is_open = !self.session.subscriptions.is_empty() && !self.closing && !self.streamed.is_active();
        is_open && self.buffered_bytes <= MESSAGE_BUFFER_BYTES_MAX
    }

    fn queue_messages(&mut self) {
        if self.takes_messages()
            && let Some(messages) = self.session.subscriptions.take_messages(self.session.local_client())
        {
            self.queue_notice(messages);
        }
    }

    async fn read_backlog(&mut self) -> Result<()> {
        while self.backlog.has_more(&self.socket.reader, self.input.len()).await?
            && !self.input.at_eof()
            && self.shared.has_spare_budget()
        {
            self.input.read_ahead(&self.socket.reader)?;
            self.update_budget();
        }
        Ok(())
    }

    /// Queues a response that belongs to no command.
    fn queue_notice(&mut self, response: Response) {
        self.unanswered.push(None);
        self.queue.push_response(response, self.session.protocol);
    }

    /// Keeps the objects of waiting replies. After GETDEL, nothing else refers to them.
    fn renew_leases(&mut self) {
        if !self.queue.has_objects() && !self.streamed.is_active() {
            self.renew_at = None;
            return;
        }

        let objects = self.session.local_client().objects();
        let now = Instant::now();
        if self.renew_at.take_if(|due| *due <= now).is_some() {
            let ids: BTreeSet<_> = self.queue.responses().chain(self.streamed.waiting()).flat_map(Response::objects).collect();
            for id in ids {
                objects.renew(id);
            }
        }
        self.renew_at.get_or_insert(now + objects.renewal_interval());
    }

    /// Closes once the output is sent. RESP has no other way to report an error in a bulk string, or to move a client.
    fn abandon_reply(&mut self, reason: &str) {
        tracing::debug!(address = %self.session.info.address, reason, "truncated a Redis reply");
        self.queue.abandon();
        self.scripts.set_output(Output::Closed);
        self.streamed = StreamedReply::default();
        self.rejected = None;
        self.closing = true;
    }

    /// A client that closes without reading its replies resets the connection. What it has sent can still be read, up to the end.
    fn on_socket_error(&mut self, error: Error) -> Result<()> {
        if !matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe) {
            return Err(error);
        }

        self.is_reset = true;
        self.out = ChunkedBuffer::default();
        self.streamed = StreamedReply::default();
        self.blocked_since = None;
        Ok(())
    }

    /// Closes with a linger, so that a client that is still sending can read the last response.
    async fn close(&mut self) -> Result<()> {
        self.input = Input::default();
        self.update_budget();
        self.socket.writer.shutdown().await?;
        linger(&mut self.socket.reader).await;
        Ok(())
    }

    /// Dispatches buffered commands while there is capacity. Returns true if more input is needed or the connection is closing.
    fn dispatch_buffered(&mut self) -> bool {
        let mut dispatched = 0;
        let needs_input = self.dispatch_frames(&mut dispatched);
        self.unanswered.end_batch();
        if dispatched > 0 {
            add(&self.shared.stats.commands, dispatched as u64);
            self.session.record_activity();
            self.shared.release_overdraft(self.session.info.id);
        }
        needs_input
    }

    fn dispatch_frames(&mut self, dispatched: &mut usize) -> bool {
        while !self.closing {
            if !self.has_capacity() || *dispatched > limits::RESP_IN_FLIGHT_MAX {
                return false;
            }

            let bounds = if self.session.is_authenticated() { Bounds::CLIENT } else { Bounds::UNAUTHENTICATED };
            match self.input.next_frame(bounds) {
                Ok(Some(frame)) => {
                    *dispatched += 1;
                    self.partial_since = None;
                    self.dispatch(frame);
                }
                // After its last command the client may still want its replies.
                Ok(None) if self.input.at_eof() => self.closing = true,
                Ok(None) => {
                    let is_partial = self.input.len() > 0 || self.input.is_discarding();
                    self.partial_since = is_partial.then(|| self.partial_since.unwrap_or_else(Instant::now));
                    return true;
                }
                // A queued reply would overtake those of the rejected commands.
                Err(_) if self.rejected.is_some() => self.closing = true,
                Err(error) => {
                    self.queue_notice(Response::error(format!("Protocol error: {error}")));
                    self.closing = true;
                }
            }
        }
        true
    }

    fn dispatch(&mut self, frame: Frame) {
        match (frame, &mut self.rejected) {
            (Frame::Command(args, _), _) if is_http(&args) => {
                self.shared.warn_of_http(&self.session.info.address);
                self.closing = true;
            }
            (frame, Some(rejected)) => {
                *rejected += 1;
                // The session must still see where a transaction starts and ends.
                self.session.commands.multi.skip(if let Frame::Command(args, _) = &frame { &args[0] } else { b"" });
            }
            (Frame::Oversized(limit), None) => {
                self.session.commands.multi.abort();
                self.queue_notice(Response::error(format!("{limit}")))
            }
            (Frame::Command(args, bytes), None) => self.start(args, bytes),
        }
    }

    #[inline]
    fn start(&mut self, args: Args, bytes: usize) {
        let step = redis::dispatch(&mut self.session, args);

        let mut name = self.session.commands.last_command();
        if let Some(rejected) = name.take_if(|_| matches!(step, Step::Response(Response::Error(_)))) {
            self.shared.command_stats.count_rejected(rejected);
        }
        self.unanswered.push(name);

        match step {
            Step::Response(response) => self.queue.push_response(response, self.session.protocol),
            Step::Async(future, access) => self.queue.push(future, access, self.session.protocol, bytes),
            Step::Plain(command, runner) => self.queue.push_plain(command, runner, self.session.protocol, bytes),
            Step::Block(future, access, held) => self.queue.push(future, access, self.session.protocol, bytes + held),
            Step::Close(response) => {
                self.queue.push_response(response, self.session.protocol);
                self.closing = true;
            }
        }
    }

    /// True if one more command may begin, or be rejected.
    fn has_capacity(&self) -> bool {
        let projected = self.queue.projected_bytes() + self.streamed.bytes() + self.out.len();
        // While the budget is exceeded, only small commands and replies overlap.
        let has_memory = projected < limits::PARTIAL_FRAME_BYTES_EXEMPT
            || (projected < limits::RESP_IN_FLIGHT_BYTES_MAX && self.shared.buffered_bytes() <= self.shared.budget);
        let window = limits::RESP_IN_FLIGHT_MAX * self.session.local_client().window_factor();
        let fits = self.queue.weight() < window && (self.queue.is_empty() || has_memory) && self.can_buffer_response();
        !self.closing && (fits || self.rejected.is_some())
    }

    /// True if the budget allows reading the next command. Commands already received run regardless, or no memory would be freed.
    fn may_read(&self) -> bool {
        let id = self.session.info.id;
        // Rejected commands add nothing to the pending replies. A MULTI block is freed only by further input.
        let buffered_bytes =
            if self.rejected.is_some() { self.input.len() } else { self.buffered_bytes - self.session.commands.multi.bytes() };
        if self.shared.buffered_bytes() <= self.shared.budget || buffered_bytes <= limits::PARTIAL_FRAME_BYTES_EXEMPT {
            self.shared.release_overdraft(id);
            return true;
        }
        buffered_bytes == self.input.len() && self.shared.claim_overdraft(id)
    }

    /// True while the output buffer can take another response.
    ///
    /// A blocked pipeline must be buffered as commands or as replies, and either may be far smaller. Letting the replies grow with
    /// the backlog takes at most twice the smaller size.
    fn can_buffer_response(&self) -> bool {
        let pause_bytes = if self.streamed.is_active() { limits::STREAM_PIECE_BYTES } else { limits::CLIENT_PAUSE_BYTES };
        self.out.len() < pause_bytes || (self.out.len() < self.input.backlog_len() && self.shared.has_spare_budget())
    }

    fn output(&self) -> Output {
        if self.streamed.is_active() || !self.can_buffer_response() {
            Output::Blocked
        } else if self.out.len() > limits::RESP_IN_FLIGHT_BYTES_MAX / limits::RESP_IN_FLIGHT_MAX {
            Output::Sending
        } else {
            Output::Drained
        }
    }

    /// The next reply in command order, if it is ready.
    fn next_response(&mut self) -> Option<(Response, Protocol)> {
        match &mut self.rejected {
            Some(count @ 1..) if self.queue.is_empty() => {
                *count -= 1;
                Some((Response::error(REJECTED), self.session.protocol))
            }
            _ => self.queue.take(),
        }
    }

    fn is_peer_stopping(&self) -> bool {
        tokio::task::unconstrained(self.session.local_client().stopping()).now_or_never().is_some()
    }

    /// Encodes ready responses into the output buffer, in command order.
    fn encode_responses(&mut self) {
        while !self.streamed.is_active()
            && self.can_buffer_response()
            && let Some((response, protocol)) = self.next_response()
        {
            // Sentinel clients take a closed connection to the next peer, but would pass this error on to the application.
            if response.is_unavailable() && self.is_peer_stopping() {
                self.abandon_reply("the peer is stopping");
                return;
            }

            self.watch.on_progress();
            self.scripts.on_reply();
            self.session.large_reads.on_reply();
            let is_error = matches!(response, Response::Error(_));
            self.unanswered.on_reply(is_error, &self.shared.command_stats);
            if is_error {
                add(&self.shared.stats.errors, 1);
            }
            if self.is_reset {
                continue;
            }

            if response.has_object() || self.session.large_reads.is_sending_overdraft() {
                limit_unsent(self.socket.tcp());
            }
            if response.has_object() {
                self.streamed = StreamedReply::start(response, protocol, &mut self.out);
            } else {
                response.write_chunked(protocol, &mut self.out);
            }
            // The client may be blocked in a write until its earlier commands have run.
            self.blocked_since = None;
        }
    }

    /// Writes buffered output until the socket would block.
    fn write(&mut self) -> Result<()> {
        while !self.out.is_empty() {
            match self.socket.writer.try_write(self.out.front()) {
                Ok(written) => {
                    self.out.consume(written);
                    self.blocked_since = None;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.blocked_since.get_or_insert_with(Instant::now);
                    return Ok(());
                }
                Err(error) => self.on_socket_error(error)?,
            }
        }
        self.session.large_reads.on_drained();

        // One burst of messages would otherwise leave a large buffer in every subscriber's connection.
        if !self.session.subscriptions.is_empty() {
            self.out.shrink();
        }
        Ok(())
    }

    /// Updates this connection's charge against the shared buffer budget.
    fn update_budget(&mut self) {
        let now = self.input.len()
            + self.queue.bytes()
            + self.streamed.bytes()
            + self.out.owned_len()
            + self.session.commands.multi.bytes();
        self.shared.update_buffered(self.buffered_bytes, now);
        self.buffered_bytes = now;
    }

    fn timers(&self) -> [Timer; 3] {
        let blocked_since = if self.may_stall() { None } else { self.blocked_since };
        [
            Timer { since: self.partial_since, timeout_ms: limits::FRAME_DEADLINE_MS, reason: "timed out reading a command" },
            Timer {
                since: blocked_since,
                timeout_ms: limits::DRAIN_DEADLINE_MS,
                reason: "the client is not reading its responses",
            },
            Timer {
                since: self.session.unauthenticated_since(),
                timeout_ms: limits::RESP_AUTH_DEADLINE_MS,
                reason: "the client did not authenticate in time",
            },
        ]
    }

    /// The time of the next timeout, lease renewal or memory budget poll.
    fn deadline(&self, lacks_memory: bool) -> Option<Instant> {
        let deadlines = self.timers().into_iter().filter_map(|timer| Some(timer.since? + Duration::from_millis(timer.timeout_ms)));
        deadlines.chain(self.renew_at).chain(lacks_memory.then(|| Instant::now() + MEMORY_POLL_INTERVAL)).min()
    }

    /// The close reason, if a timeout has expired.
    fn timeout_reason(&self) -> Option<&'static str> {
        self.timers().into_iter().find_map(|timer| has_expired(timer.since, timer.timeout_ms).then_some(timer.reason))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.shared.update_buffered(self.buffered_bytes, 0);
        self.shared.release_overdraft(self.session.info.id);
    }
}

/// True for a line of an HTTP request. A web page can make a browser send one here, with commands in its body.
fn is_http(args: &Args) -> bool {
    args[0].eq_ignore_ascii_case(b"POST") || args[0].get(..5).is_some_and(|start| start.eq_ignore_ascii_case(b"Host:"))
}

fn has_expired(since: Option<Instant>, ms: u64) -> bool {
    since.is_some_and(|since| since.elapsed() >= Duration::from_millis(ms))
}

/// Polls the queued commands. Ready only if a response is available and the output buffer can take it; otherwise the connection
/// loop would spin and starve every other task on this thread.
fn poll_response(queue: &mut Queue<Protocol>, can_buffer: bool, context: &mut Context<'_>) -> Poll<()> {
    match queue.poll(context) {
        Poll::Ready(()) if can_buffer => Poll::Ready(()),
        _ => Poll::Pending,
    }
}
