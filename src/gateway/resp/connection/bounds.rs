//! The bounds on a connection's memory and time: when it may read, start a command or buffer a reply, and when it times out.

use super::Connection;
use crate::gateway::resp::script_host::Output;
use crate::gateway::resp::subscriptions::MESSAGE_BUFFER_BYTES_MAX;
use crate::limits;
use futures_util::FutureExt;
use std::time::Duration;
use tokio::time::Instant;

/// Polling interval while waiting for the shared buffer budget.
const MEMORY_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A timeout that closes the connection.
struct Timer {
    /// `None` while it is not running.
    since: Option<Instant>,
    timeout_ms: u64,
    /// Logged when it expires.
    reason: &'static str,
}

impl Connection {
    /// True if one more command may begin, or be rejected.
    pub(super) fn has_capacity(&self) -> bool {
        let projected = self.queue.projected_bytes() + self.streamed.bytes() + self.out.len();
        // While the budget is exceeded, only small commands and replies overlap.
        let has_memory = projected < limits::PARTIAL_FRAME_BYTES_EXEMPT
            || (projected < limits::RESP_IN_FLIGHT_BYTES_MAX && self.shared.is_within_budget());
        let window = limits::RESP_IN_FLIGHT_MAX * self.session.local_client().window_factor();
        let fits = self.queue.weight() < window && (self.queue.is_empty() || has_memory) && self.can_buffer_response();
        !self.closing && (fits || self.rejected.is_some())
    }

    /// True if the budget allows reading the next command. Commands already received run regardless, or no memory would be freed.
    pub(super) fn may_read(&mut self) -> bool {
        let is_in_serial_block = self.shared.serial.is_some() && self.session.commands.multi.is_open() && self.rejected.is_none();
        if is_in_serial_block {
            return self.may_read_block();
        }

        let id = self.session.info.id;
        // Rejected commands add nothing to the pending replies. A MULTI block is freed only by further input.
        let buffered_bytes =
            if self.rejected.is_some() { self.input.len() } else { self.buffered.bytes() - self.session.commands.multi.bytes() };
        if self.shared.is_within_budget() || buffered_bytes <= limits::PARTIAL_FRAME_BYTES_EXEMPT {
            self.release_overdraft();
            return true;
        }
        buffered_bytes == self.input.len() && self.shared.claim_overdraft(id)
    }

    /// While the budget is exceeded, large blocks are read one at a time, each up to its EXEC.
    fn may_read_block(&mut self) -> bool {
        if self.shared.is_within_budget() || self.buffered.bytes() <= limits::PARTIAL_FRAME_BYTES_EXEMPT {
            self.release_overdraft();
            return true;
        }

        // The blocks of a pipeline take their turns like those of other clients.
        if self.queue.bytes() > limits::PARTIAL_FRAME_BYTES_EXEMPT {
            self.release_overdraft();
            return false;
        }
        if !self.shared.claim_overdraft(self.session.info.id) {
            // The wait is not the client's fault.
            self.partial_since = None;
            return false;
        }
        self.block_overdraft_since.get_or_insert_with(Instant::now);
        true
    }

    pub(super) fn release_overdraft(&mut self) {
        self.block_overdraft_since = None;
        self.command_overdraft_since = None;
        self.shared.release_overdraft(self.session.info.id);
    }

    /// True while the output buffer can take another response.
    ///
    /// A blocked pipeline must be buffered as commands or as replies, and either may be far smaller. Letting the replies grow with
    /// the backlog takes at most twice the smaller size.
    pub(super) fn can_buffer_response(&self) -> bool {
        // Otherwise each of any number of slow readers could collect its own megabytes of small replies.
        if self.out.owned_len() >= limits::PARTIAL_FRAME_BYTES_EXEMPT && !self.streamed.is_active() && !self.shared.fits_reply(0) {
            return false;
        }

        let pause_bytes = if self.streamed.is_active() { limits::STREAM_PIECE_BYTES } else { limits::CLIENT_PAUSE_BYTES };
        self.out.len() < pause_bytes || (self.out.len() < self.input.backlog_len() && self.shared.has_spare_budget())
    }

    /// True if published messages may join the replies. Otherwise they wait in the mailbox, where their limit applies.
    pub(super) fn takes_messages(&self) -> bool {
        let is_open = self.session.subscriptions.is_listening() && !self.closing && self.rejected.is_none();
        is_open && self.out.len() < self.session.subscriptions.portion_bytes() && self.has_capacity()
    }

    pub(super) fn output(&self) -> Output {
        if self.streamed.is_active() || !self.can_buffer_response() {
            Output::Blocked
        } else if self.out.len() > limits::RESP_IN_FLIGHT_BYTES_MAX / limits::RESP_IN_FLIGHT_MAX {
            Output::Sending
        } else {
            Output::Drained
        }
    }

    /// Updates this connection's charge against the shared buffer budget.
    pub(super) fn update_budget(&mut self) {
        let now = self.input.len()
            + self.queue.bytes()
            + self.streamed.bytes()
            + self.out.owned_len()
            + self.session.commands.multi.bytes();
        self.buffered.set(now);

        self.admission.charge.take_if(|_| now < limits::OWN_BUFFER_BYTES_MIN / 4);
        let has_begun = self.command_overdraft_since.is_some()
            || (self.block_overdraft_since.is_some() && !self.session.commands.multi.is_open());
        // A command may block for ever.
        if (has_begun && self.queue.bytes() <= limits::PARTIAL_FRAME_BYTES_EXEMPT)
            || has_expired(self.command_overdraft_since, limits::STALL_MS)
        {
            self.release_overdraft();
        }
    }

    /// Notes whether the client has paused in a large command or block, or else reports that its input waits for memory.
    pub(super) fn watch_input(&mut self, has_capacity: bool, reads: bool) {
        let holds_input = self.input.len() > limits::PARTIAL_FRAME_BYTES_EXEMPT || self.block_overdraft_since.is_some();
        if has_capacity && holds_input && self.socket.reader.readable().now_or_never().is_none() {
            self.paused_since.get_or_insert_with(Instant::now);
            return;
        }

        self.paused_since = None;
        if has_capacity && !reads {
            self.shared.ledger.report_shortage();
            // The wait is not the client's fault.
            self.partial_since = None;
        }
    }

    /// True if the client has paused in a large command or block, or is slow to send it.
    pub(super) fn is_input_stalled(&self) -> bool {
        let since = self.block_overdraft_since.or(self.partial_since);
        has_expired(self.paused_since, limits::STALL_MS) || has_expired(since, limits::SLOW_SENDER_MS)
    }

    /// The time of the next timeout, lease renewal or memory budget poll.
    pub(super) fn deadline(&self, lacks_memory: bool) -> Option<Instant> {
        let deadlines = self.timers().into_iter().filter_map(|timer| Some(timer.since? + Duration::from_millis(timer.timeout_ms)));
        let memory_poll = lacks_memory.then(|| Instant::now() + MEMORY_POLL_INTERVAL);
        let silent_at = self.moving.as_ref().filter(|_| !self.closing).and_then(|moving| moving.silent_at);
        let overdraft_end = self.command_overdraft_since.map(|since| since + Duration::from_millis(limits::STALL_MS));
        let others = [self.renew_at, self.closes_at, silent_at, self.deliveries.due_at(), self.invalidation_deadline()];
        deadlines.chain(others.into_iter().flatten()).chain(memory_poll).chain(overdraft_end).min()
    }

    /// The close reason, if a timeout has expired.
    pub(super) fn timeout_reason(&self) -> Option<&'static str> {
        self.timers().into_iter().find_map(|timer| has_expired(timer.since, timer.timeout_ms).then_some(timer.reason))
    }

    fn timers(&self) -> [Timer; 4] {
        let block_since = if self.session.commands.multi.is_open() { self.block_overdraft_since } else { None };
        let blocked_since = if self.may_stall() { None } else { self.blocked_since };
        [
            Timer { since: self.partial_since, timeout_ms: limits::FRAME_DEADLINE_MS, reason: "timed out reading a command" },
            Timer { since: block_since, timeout_ms: limits::FRAME_DEADLINE_MS, reason: "timed out reading a block" },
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

    /// True for a subscriber that holds no more than its messages need. It may pause for as long as its backlog fits the mailbox.
    fn may_stall(&self) -> bool {
        let is_open = !self.session.subscriptions.is_empty() && !self.closing && !self.streamed.is_active();
        is_open && self.buffered.bytes() <= MESSAGE_BUFFER_BYTES_MAX
    }
}

pub(super) fn has_expired(since: Option<Instant>, ms: u64) -> bool {
    since.is_some_and(|since| since.elapsed() >= Duration::from_millis(ms))
}
