//! Encodes a connection's replies and published messages in order, and writes them.

use super::Connection;
use crate::gateway::resp::encoding::Protocol;
use crate::gateway::resp::script_host::Output;
use crate::gateway::resp::streamed::StreamedReply;
use crate::limits::SOCKET_READ_BYTES_MAX;
use crate::ops::redis::{Receipt, Response};
use crate::server::limit_unsent;
use futures_util::FutureExt;
use std::collections::BTreeSet;
use std::io::{ErrorKind, Result};
use tokio::time::Instant;

/// The reply to each command of a pipeline that did not fit the buffer budget.
const REJECTED: &str = "not executed: the pipeline exceeds this peer's client buffers; send smaller pipelines or raise --memory";
/// The reply of a pop to a client that has closed its sending side. That cannot be told from one that has gone.
const UNDELIVERED: &str = "the client has closed its side of the connection, so the popped elements return to their key";

impl Connection {
    pub(super) fn queue_messages(&mut self) {
        if !self.takes_messages() {
            return;
        }

        let messages = self.session.subscriptions.take_messages(self.session.local_client());
        for response in messages.into_iter().chain(self.session.subscriptions.take_monitored()) {
            self.queue_notice(response);
        }
    }

    /// Queues a response that belongs to no command.
    pub(super) fn queue_notice(&mut self, response: Response) {
        self.unanswered.push_notice(&self.session, &self.shared);
        self.queue.push_response(response, Some(self.session.protocol));
    }

    /// Encodes ready responses into the output buffer, in command order.
    pub(super) fn encode_responses(&mut self) {
        // The check is a system call, so the pops of one pass share it.
        let mut is_closed = None;
        while !self.streamed.is_active()
            && self.can_buffer_response()
            && let Some((mut response, protocol)) = self.next_response()
        {
            if let Some(invalidations) = &mut self.invalidations {
                invalidations.on_reply();
                self.session.commands.release_replies(if self.queue.is_empty() { usize::MAX } else { response.bytes() });
            }

            // Sentinel clients take a closed connection to the next peer, but would pass this error on to the application.
            let has_stopped_waiting = (self.closing || self.is_leaving()) && self.shared.serial.is_some();
            if response.is_unavailable() && (has_stopped_waiting || self.is_peer_stopping()) {
                self.abandon_reply("the peer is stopping");
                return;
            }
            self.undo_unrecorded_pops(&response);
            if let Response::Error(error) = &mut response
                && self.closes_instead_of(&mut error.code)
            {
                return self.abandon_reply(&error.message);
            }

            let (mut response, receipt) = match response {
                Response::Held(..) if *is_closed.get_or_insert_with(|| self.watch.is_closed()) => {
                    // A worker stops waiting by closing its side, and would report an error.
                    if self.queue.is_empty() && self.session.commands.is_last_command_blocking() {
                        return self.abandon_reply("the client has left");
                    }
                    (Response::error(UNDELIVERED), None)
                }
                Response::Held(response, receipt) => (*response, Some(receipt)),
                response => (response, None),
            };

            self.watch.on_progress();
            self.scripts.on_reply();
            self.session.large_reads.on_reply();
            self.count_errors(&response);
            self.unanswered.on_reply(&response, &self.session, &self.shared);
            if let Some(address) = self.shared.commands.serial_address.get() {
                response.add_serial_address(address);
            }
            if self.is_reset {
                continue;
            }
            let Some(protocol) = protocol.or_else(|| matches!(response, Response::Pushes(_)).then_some(self.session.protocol))
            else {
                // The client has asked to go without the popped elements.
                receipt.into_iter().for_each(Receipt::confirm);
                continue;
            };

            if response.has_object() || self.session.large_reads.is_sending_overdraft() {
                limit_unsent(self.socket.tcp());
            }
            if response.has_object() {
                self.streamed = StreamedReply::start(response, protocol, &mut self.out);
            } else {
                response.write(protocol, &mut self.out);
            }
            if let Some(receipt) = receipt {
                self.deliveries.push(receipt, self.out.len());
            }
            // The client may be blocked in a write until its earlier commands have run.
            self.blocked_since = None;
        }
        self.encode_invalidations();
    }

    #[inline]
    fn count_errors(&self, response: &Response) {
        let errors = &self.shared.stats.errors;
        match response {
            Response::Error(_) => errors.count(response),
            Response::Array(replies) if self.unanswered.is_exec_next() => replies.iter().for_each(|reply| errors.count(reply)),
            _ => {}
        }
    }

    /// The next reply in command order, if it is ready.
    fn next_response(&mut self) -> Option<(Response, Option<Protocol>)> {
        match &mut self.rejected {
            Some(count @ 1..) if self.queue.is_empty() => {
                *count -= 1;
                Some((Response::error(REJECTED), Some(self.session.protocol)))
            }
            _ => self.queue.take(),
        }
    }

    fn is_peer_stopping(&self) -> bool {
        tokio::task::unconstrained(self.session.local_client().stopping()).now_or_never().is_some()
    }

    /// Writes buffered output until the socket would block.
    pub(super) fn write(&mut self) -> Result<()> {
        if self.deliveries.has_unwritten() && self.watch.is_closed() {
            self.deliveries.undo_unwritten();
        }

        while !self.out.is_empty() {
            match self.socket.writer.try_write(self.out.front()) {
                Ok(written) => {
                    self.out.consume(written);
                    let had_unwritten_pops = self.deliveries.has_unwritten();
                    self.deliveries.on_written(written, Instant::now);
                    if had_unwritten_pops && !self.deliveries.has_unwritten() {
                        self.session.commands.on_pops_sent();
                    }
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

        // One burst would otherwise leave large buffers in every subscriber's connection, or in each of very many.
        let is_crowded = || self.queue.is_empty() && self.session.local_client().read_bytes_max() < SOCKET_READ_BYTES_MAX / 2;
        if self.session.subscriptions.is_listening() || is_crowded() {
            self.out.shrink();
            self.input.shrink();
        }
        Ok(())
    }

    pub(super) fn settle_deliveries(&mut self) {
        if self.deliveries.due_at().is_some() {
            self.session.local_client().detect_pause();
            self.deliveries.settle(&*self.watch);
        }
    }

    /// Keeps the objects of waiting replies. After GETDEL, nothing else refers to them.
    pub(super) fn renew_leases(&mut self) {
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

    /// Call it when the remaining commands will get no reply.
    pub(super) fn report_unanswered(&mut self) {
        if !self.out.is_empty() {
            self.unanswered.excuse();
        }
        self.unanswered.abandon(&self.session, &self.shared);
    }

    /// Closes once the output is sent. RESP has no other way to report an error in a bulk string, or to move a client.
    pub(super) fn abandon_reply(&mut self, reason: &str) {
        tracing::debug!(address = %self.session.info.address, reason, "truncated a Redis reply");
        self.report_unanswered();
        self.queue.abandon();
        self.session.commands.discard_replies();
        self.scripts.set_output(Output::Closed);
        self.streamed = StreamedReply::default();
        self.rejected = None;
        self.closing = true;
    }
}
