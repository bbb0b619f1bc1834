//! A client connection. One task parses commands, runs them through the queue and writes the responses in order, batching those
//! that are ready.
//!
//! Many clients write a whole pipeline before they read a reply, so plain backpressure would deadlock with them. While replies are
//! blocked, the connection reads ahead within the buffer budget. If that is not enough, it rejects the rest of the pipeline.
//!
//! * The *budget* limits the buffers of all connections together. One at a time may exceed it, which is the *overdraft*, so that
//!   half-read commands cannot fill the budget and wait for each other.
//! * A *block* is the commands from MULTI to EXEC. A *notice* is a response to no command, such as a published message.
//! * A large object is *streamed* to the client in pieces. Its *lease* keeps it from being deleted while the reply waits.
//! * A *delivery* is the reply to a pop at the serial port. The pop is undone unless the client seems to have taken over the job. A
//!   worker does so with its next request, the job's *record*.
//! * A *dismissal* sends the clients to another peer. In the *handover* before the close, they get no new jobs but can still record
//!   those that they have. A connection that is *moving* is in no hurry, and closes between two requests.

mod bounds;
mod commands;
mod handover;
mod invalidations;
mod large_arguments;
mod moving;
mod pipeline;
mod replies;
mod unanswered;

use super::buffer::ChunkedBuffer;
use super::encoding::Protocol;
use super::frontend::{PerThread, Shared, add};
use super::input::Input;
use super::large_reads::LargeReads;
use super::script_host::{Output, ScriptHost};
use super::sentinel::{Arrival, Dismissal};
use super::session::Session;
use super::streamed::StreamedReply;
use crate::abandonment::{ConnectionWatch, Requester};
use crate::limits;
use crate::message::Failure;
use crate::ops::redis::{Connection as _, Invalidations, Queue, Response};
use crate::server::deliveries::Deliveries;
use crate::server::{Backlog, Charge, Dropped, LocalClient, linger, on_behalf_of};
use crate::transport::Socket;
use bounds::has_expired;
use bytes::Bytes;
use large_arguments::Admission;
use moving::Move;
use pipeline::Pipeline;
use std::future::poll_fn;
use std::io::{Error, ErrorKind, Result};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, sleep_until};
use unanswered::Unanswered;

const CLOSE_POLL_INTERVAL: Duration = Duration::from_millis(100);

struct Connection {
    shared: Arc<Shared>,
    socket: Socket,
    watch: Arc<ConnectionWatch>,
    backlog: Backlog,
    session: Session,
    input: Input,
    /// Each response has the protocol in which it is sent, or none after CLIENT REPLY.
    queue: Queue<Option<Protocol>>,
    /// Present on the serial port.
    invalidations: Option<Invalidations>,
    pipeline: Pipeline,
    /// The cause of each response of `queue`.
    unanswered: Unanswered,
    scripts: Rc<ScriptHost>,
    /// The reply that follows `out` and precedes those in `queue`.
    streamed: StreamedReply,
    out: ChunkedBuffer,
    deliveries: Deliveries<Instant>,
    /// True while the written pops wait for the result of the client's next request, which may be their record.
    awaits_record: bool,
    /// Set once the peer moves its clients, or is stopping and has the serial port. Until then the connection stays open, and serves
    /// all but blocking commands.
    closes_at: Option<Instant>,
    /// Set if the peer is in no hurry, so that the connection closes only between two requests.
    moving: Option<Move>,
    /// Set while commands are rejected: the number of refusals that follow the replies in `queue`.
    rejected: Option<u64>,
    /// This connection's part of the buffer budget.
    buffered: Charge,
    admission: Admission,
    /// Accept no more commands, and close once all responses are sent.
    closing: bool,
    /// True once the client can no longer receive. Its writes still run, and all replies are dropped.
    is_reset: bool,
    /// Timer starts: `partial_since` for a partial command, `blocked_since` for blocked responses.
    partial_since: Option<Instant>,
    blocked_since: Option<Instant>,
    /// Set while the client sends nothing in the middle of a large command or block.
    paused_since: Option<Instant>,
    /// Set while a block of the serial port exceeds the buffer budget. It keeps the overdraft until it has run.
    block_overdraft_since: Option<Instant>,
    /// Set while commands run that were read with the overdraft. They keep it, or every client could have one in memory.
    command_overdraft_since: Option<Instant>,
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
    /// A key that the client has cached has changed.
    Invalidated,
    /// The messages in which this peer offers itself to Sentinel clients.
    Switched(Vec<Bytes>),
    /// Shutdown has begun.
    Stopping,
    /// The peer sends its clients elsewhere.
    Dismissed(Dismissal),
    /// Another connection waits for the memory that this one's blocked reply takes.
    OverdraftWanted,
    /// Another client waits for memory, of which this one's paused input takes some.
    Shortage,
    /// A timer has expired.
    Timeout,
    CloseCheckDue,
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
        invalidations: session.commands.invalidations(),
        session,
        shared: thread.shared.clone(),
        socket,
        input: Input::default(),
        queue,
        pipeline: Pipeline::default(),
        unanswered: Unanswered::default(),
        scripts,
        streamed: StreamedReply::default(),
        out: ChunkedBuffer::default(),
        deliveries: Deliveries::default(),
        awaits_record: false,
        closes_at: None,
        moving: None,
        rejected: None,
        buffered: thread.shared.charge(0),
        admission: Admission::default(),
        closing: false,
        is_reset: false,
        partial_since: None,
        blocked_since: None,
        paused_since: None,
        block_overdraft_since: None,
        command_overdraft_since: None,
        renew_at: None,
    };
    if let Err(error) = on_behalf_of(watch.clone(), connection.run(thread.authenticator.unrestricted())).await {
        tracing::debug!(%address, %error, "RESP connection ended");
        connection.undo_unacknowledged_pops();
    }
    connection.report_unanswered();
    connection.refuse_invalidations();

    // The writes that have started stay within the connection's budget until they end.
    connection.queue.abandon();
    connection.session.commands.discard_replies();
    connection.settle_deliveries();
    connection.deliveries.undo_unwritten();
    connection.scripts.set_output(Output::Closed);
    connection.session.large_reads.on_drained();
    on_behalf_of(watch, poll_fn(|context| connection.queue.poll(context))).await;
}

impl Connection {
    async fn run(&mut self, lifecycle: &LocalClient) -> Result<()> {
        let shared = self.shared.clone();
        let next_ending = |is_moving| {
            let dismissal = shared.sentinel.monitor.dismissal(is_moving);
            async {
                tokio::select! {
                    biased;
                    () = lifecycle.stopping() => Event::Stopping,
                    dismissal = dismissal => Event::Dismissed(dismissal),
                }
            }
        };
        let ending = next_ending(false);
        tokio::pin!(ending);

        // A client that always has more to do might never get to the branch of its expulsion.
        while !self.session.info.is_killed() {
            if self.backlog.is_due(&self.watch) && self.input.len() > 0 && self.session.is_authenticated() {
                Box::pin(self.read_backlog()).await.or_else(|error| self.on_socket_error(error))?;
            }

            if self.closes_at.take_if(|due| *due <= Instant::now()).is_some() && self.moving.is_none() {
                self.begin_close();
            }
            if self.deliveries.due_at().is_some_and(|due| due <= Instant::now()) {
                self.end_due_handovers();
            }

            // First, so that a client that keeps its pipeline full still gets messages.
            self.queue_messages();
            let needs_input = self.dispatch_buffered();
            if self.is_reset {
                self.queue.skip_reads();
            }
            self.encode_responses();
            if self.closing || self.is_reset {
                self.refuse_invalidations();
            }
            self.confirm_recorded_pops();
            // Before the client has a reply, or its next command at another thread could find the memory still free.
            self.update_budget();
            self.write()?;
            self.update_budget();
            self.renew_leases();

            let is_drained = self.queue.is_empty() && !self.streamed.is_active() && self.out.is_empty();
            if is_drained && self.rejected == Some(0) && needs_input {
                self.rejected = None;
            }
            if !self.closing && self.may_move(is_drained) {
                self.begin_close();
                continue;
            }
            // When Celery loses any connection, it puts back the jobs that it has started and not yet acknowledged.
            let awaits_handover = self.closes_at.is_some() && !self.input.at_eof();
            if is_drained && self.closing && self.rejected.is_none() && !awaits_handover {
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
            let reads =
                wants_input && if has_capacity { self.may_allocate() && self.may_read() } else { self.shared.has_spare_budget() };
            let lacks_memory = wants_input && !reads;
            self.watch_input(has_capacity, reads);
            let deadline = self.deadline(lacks_memory);
            // A blocked command must not take a job for a client whose close goes unread.
            let polls_close = !reads && self.shared.serial.is_some() && !self.queue.is_empty();

            let is_streaming = self.streamed.is_active();
            let client = self.session.commands.backend();
            self.scripts.set_output(self.output());
            let takes_messages = self.takes_messages();
            let takes_invalidations = self.takes_invalidations();
            let follows_switches = takes_messages && self.session.subscriptions.follows_switches();
            let blocks_overdraft = self.blocked_since.is_some() && self.session.large_reads.is_sending_overdraft();
            let event = tokio::select! {
                biased;
                () = poll_fn(|context| poll_response(&mut self.queue, can_buffer && !is_streaming, context)),
                    if !self.queue.is_empty() => Event::Completed,
                result = poll_fn(|context| self.streamed.poll(client, &shared.stats, &mut self.out, context)),
                    if can_buffer && is_streaming => Event::Streamed(result),
                // Before input: a stopping peer would refuse a command that the client can instead resend to another.
                event = &mut ending, if !self.closing && (self.closes_at.is_none() || self.moving.is_some()) => event,
                ready = self.socket.reader.readable(), if reads => ready.map(|()| Event::Readable)?,
                ready = self.socket.writer.writable(), if !self.out.is_empty() => ready.map(|()| Event::Writable)?,
                () = self.session.expulsion.as_mut() => return Ok(()),
                payloads = self.session.sentinel.next_switch(), if follows_switches => Event::Switched(payloads),
                ready = poll_fn(|context| self.session.subscriptions.poll(takes_messages, context)) => Event::Published(ready),
                () = poll_fn(|context| self.invalidations.as_ref().map_or(Poll::Pending, |waiting| waiting.poll(context))),
                    if takes_invalidations => Event::Invalidated,
                () = async { shared.overdraft_wanted.notified().await }, if blocks_overdraft => Event::OverdraftWanted,
                () = shared.ledger.shortage(), if self.paused_since.is_some() => Event::Shortage,
                () = async { sleep_until(deadline.unwrap_or_else(Instant::now)).await }, if deadline.is_some() => Event::Timeout,
                () = async { tokio::time::sleep(CLOSE_POLL_INTERVAL).await }, if polls_close => Event::CloseCheckDue,
            };

            // Until this thread polls its sockets, a subscriber cannot tell that its own has room again. A publisher could read
            // many times as much in one turn.
            if matches!(event, Event::Completed | Event::Readable) && self.session.local_client().has_message_backlog() {
                tokio::task::yield_now().await;
            }

            match event {
                Event::Completed => {}
                Event::Writable => self.unanswered.excuse(),
                Event::Streamed(Ok(())) => {
                    self.blocked_since = None;
                    self.unanswered.excuse();
                }
                Event::Streamed(Err(failure)) => self.abandon_reply(&failure.message),
                Event::Readable => {
                    self.session.local_client().detect_pause();
                    // A client that has left during a pause must be noticed before that pause is forgotten.
                    if self.deliveries.due_at().is_some() && self.watch.has_given_up() {
                        self.settle_deliveries();
                    }
                    let buffered = self.input.len();
                    let is_idle = self.queue.is_empty() && buffered == 0;
                    if is_idle {
                        self.watch.on_first_request();
                        if self.out.is_empty() {
                            self.pipeline = Pipeline::default();
                        }
                    }

                    let received = if has_capacity {
                        self.input.read(&mut self.socket.reader, self.session.local_client().read_bytes_max()).await
                    } else {
                        self.input.read_ahead(&self.socket.reader)
                    };
                    if let Some(moving) = &mut self.moving {
                        moving.on_input(self.input.len().saturating_sub(buffered), is_idle);
                    }
                    match received {
                        Ok(true) => {
                            self.blocked_since = None;
                            self.paused_since = None;
                            self.confirm_pops_on_input();
                        }
                        Ok(false) => {}
                        Err(error) => self.on_socket_error(error)?,
                    }
                    if self.input.at_eof() {
                        self.session.commands.stop_waiting();
                    }

                    if !has_capacity || self.rejected.is_some() || self.input.is_discarding() {
                        // This input starts no command, so nothing else would make a fast sender share the thread.
                        tokio::task::yield_now().await;
                    }
                }
                // Nothing else would make a subscriber that always has messages share the thread.
                Event::Published(Ok(())) | Event::Invalidated => tokio::task::coop::consume_budget().await,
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
                Event::CloseCheckDue if self.watch.is_closed() => self.session.commands.stop_waiting(),
                Event::CloseCheckDue => {}
                Event::Stopping if self.shared.serial.is_some() => {
                    self.moving = None;
                    self.begin_handover(Instant::now() + limits::SERIAL_HANDOVER);
                }
                Event::Stopping => {
                    self.closes_at = None;
                    self.begin_close();
                }
                Event::Dismissed(Dismissal::Move(due)) => {
                    self.moving.get_or_insert_default().silent_at = None;
                    ending.set(next_ending(true));
                    self.begin_handover(due);
                }
                Event::Dismissed(Dismissal::Eviction) => {
                    // Its workers may have failed to record their latest jobs.
                    self.deliveries = Deliveries::default();
                    self.closes_at = None;
                    self.begin_close();
                }
                Event::OverdraftWanted => {
                    if has_expired(self.blocked_since, limits::STALL_MS) {
                        tracing::warn!(address = %self.session.info.address, "closed a Redis client that held up others");
                        return Ok(());
                    }
                }
                Event::Shortage if self.is_input_stalled() => self.drop_paused_input(),
                Event::Shortage => {}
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
        Ok(())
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

    /// A client that closes without reading its replies resets the connection. What it has sent can still be read, up to the end.
    fn on_socket_error(&mut self, error: Error) -> Result<()> {
        if !matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe) {
            return Err(error);
        }

        self.is_reset = true;
        self.session.commands.stop_waiting();
        self.out = ChunkedBuffer::default();
        // A reset means that the client has left replies unread.
        self.deliveries = Deliveries::default();
        self.streamed = StreamedReply::default();
        self.blocked_since = None;
        Ok(())
    }

    /// Takes no more jobs, and leaves the client until `closes_at` to record those that it has.
    fn begin_handover(&mut self, closes_at: Instant) {
        self.session.commands.stop_waiting();
        self.closes_at = Some(closes_at);
    }

    /// True from the handover or the move on. The client must then find another peer for its blocking commands.
    fn is_leaving(&self) -> bool {
        self.closes_at.is_some() || self.moving.is_some()
    }

    /// Closes the connection of a client that holds up others. Its unfinished command or block never runs.
    fn drop_paused_input(&mut self) {
        tracing::warn!(address = %self.session.info.address, "closed a Redis client that was slow to send a large command");
        self.input = Input::default();
        self.release_overdraft();
        self.queue_notice(Response::error(
            "not executed: the command arrived slowly while other clients were waiting for its memory",
        ));
        self.begin_close();
    }

    /// The commands that have begun are still answered.
    fn begin_close(&mut self) {
        self.queue_messages();
        self.session.commands.stop_waiting();
        self.closing = true;
    }

    /// Closes with a linger, so that a client that is still sending can read the last response.
    async fn close(&mut self) -> Result<()> {
        self.input = Input::default();
        self.update_budget();
        self.undo_unacknowledged_pops();
        self.socket.writer.shutdown().await?;
        linger(&mut self.socket.reader).await;
        Ok(())
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.shared.release_overdraft(self.session.info.id);
    }
}

/// Polls the queued commands. Ready only if a response is available and the output buffer can take it; otherwise the connection
/// loop would spin and starve every other task on this thread.
fn poll_response(queue: &mut Queue<Option<Protocol>>, can_buffer: bool, context: &mut Context<'_>) -> Poll<()> {
    match queue.poll(context) {
        Poll::Ready(()) if can_buffer => Poll::Ready(()),
        _ => Poll::Pending,
    }
}
