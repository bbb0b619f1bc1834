//! Parses a connection's buffered input, and starts its commands.

use super::Connection;
use crate::gateway::resp::framing::{Bounds, Frame};
use crate::gateway::resp::frontend::add;
use crate::gateway::resp::reply_mode::ReplyMode;
use crate::limits;
use crate::ops::redis::{self, Args, Connection as _, Response, Step};
use tokio::time::Instant;

impl Connection {
    /// Dispatches buffered commands while there is capacity. Returns true if more input is needed or the connection is closing.
    pub(super) fn dispatch_buffered(&mut self) -> bool {
        let mut dispatched = 0;
        let needs_input = self.dispatch_frames(&mut dispatched);
        self.unanswered.end_batch();
        if dispatched > 0 {
            add(&self.shared.stats.commands, dispatched as u64);
            self.session.record_activity();
            if self.block_overdraft_since.is_none() && self.shared.has_overdraft(self.session.info.id) {
                self.command_overdraft_since.get_or_insert_with(Instant::now);
            }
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
        if let Some(moving) = &mut self.moving
            && !self.session.commands.multi.is_open()
        {
            moving.on_command();
        }

        let is_leaving = self.is_leaving();
        match (frame, &mut self.rejected) {
            (Frame::Command(args, _), _) if is_http(&args) => {
                self.shared.warn_of_http(&self.session.info.address);
                self.closing = true;
            }
            (Frame::Command(args, _), _) if is_leaving && self.session.commands.may_block(&args) => self.closing = true,
            (frame, Some(rejected)) => {
                *rejected += 1;
                // The session must still see where a transaction starts and ends.
                self.session.commands.multi.skip(if let Frame::Command(args, _) = &frame { &args[0] } else { b"" });
                self.session.commands.end_caching_choice();
            }
            (Frame::Oversized(limit), None) => {
                self.session.commands.multi.abort();
                self.session.commands.end_caching_choice();
                self.queue_notice(Response::error(format!("{limit}")))
            }
            (Frame::Command(args, bytes), None) => self.start(args, bytes),
        }
    }

    #[inline]
    fn start(&mut self, args: Args, bytes: usize) {
        let command = self.session.commands.find(&args[0]);
        self.unanswered.push_command(command, &args, bytes, &self.session, &self.shared);

        let step = redis::dispatch_found(&mut self.session, command, args);
        if let (Step::Response(Response::Error(_)), Some(command)) = (&step, command) {
            self.shared.command_stats.count_rejected(command.name);
            self.unanswered.reject_last(&self.session);
        }

        self.closing |= self.session.is_leaving;
        self.pipeline.record(&step);
        let is_muted = self.session.reply_mode != ReplyMode::On;
        let protocol = if is_muted { None } else { Some(self.session.protocol) };
        match step {
            Step::Response(response) => self.queue.push_response(response, protocol),
            Step::Async(future, access) => self.queue.push(future, access, protocol, bytes),
            Step::Plain(command, runner) => self.queue.push_plain(command, runner, protocol, bytes),
            Step::Block(future, access, held) => self.queue.push(future, access, protocol, bytes + held),
            Step::Close(response) => {
                self.queue.push_response(response, protocol);
                self.closing = true;
            }
        }

        if is_muted {
            self.end_muted_command();
        }
    }

    #[cold]
    fn end_muted_command(&mut self) {
        self.session.reply_mode = self.session.reply_mode.after_command();
        if self.session.reply_mode == ReplyMode::On {
            // The next command would otherwise join the run of the skipped one, and lose its reply too.
            self.queue_notice(Response::Pushes(Vec::new()));
        }
    }
}

/// True for a line of an HTTP request. A web page can make a browser send one here, with commands in its body.
fn is_http(args: &Args) -> bool {
    args[0].eq_ignore_ascii_case(b"POST") || args[0].get(..5).is_some_and(|start| start.eq_ignore_ascii_case(b"Host:"))
}
