//! The lines of MONITOR. While any peer has a monitor, each port publishes its clients' commands on an internal channel.
//!
//! A port starts when a monitor's peer asks it to, and stops once a message has found no receiver.

use super::backend::RedisBackend;
use crate::message::channel::{ChannelCall, Published};
use crate::message::{DatabaseId, INTERNAL_PREFIX, key_name};
use bytes::Bytes;
use futures_util::task::AtomicWaker;
use std::fmt::Write;
use std::future::poll_fn;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Poll;

/// A line has this much of an argument. It takes no further argument once it is as long as a message.
const ARGUMENT_BYTES_MAX: usize = 4 << 10;
const MESSAGE_BYTES: usize = 32 << 10;
/// A port that is further behind with its messages disconnects the monitors.
const BACKLOG_MESSAGES_MAX: usize = 128;
/// The lines of one script or block.
const SCRIPT_BYTES_MAX: usize = 256 << 10;

/// The lines of one port.
pub(crate) struct Feed {
    /// Each message has whole lines. An empty one says that some have been lost.
    pub channel: Bytes,
    /// The number of requests to start since the feed last stopped.
    starts: AtomicU64,
    backlog: Mutex<Vec<String>>,
    publisher: AtomicWaker,
}

/// The commands that the scripts of one request have called, one on each line. They are shown only if its batch counts.
#[derive(Default)]
pub(crate) struct ScriptCalls(Option<Box<Calls>>);

#[derive(Default)]
struct Calls {
    lines: String,
    omitted: u64,
}

impl Feed {
    pub(super) fn new(is_serial: bool) -> Feed {
        let name: &[u8] = if is_serial { b"monitor:serial" } else { b"monitor:sharded" };
        let channel = [&INTERNAL_PREFIX[..], name].concat().into();
        Feed { channel, starts: AtomicU64::new(0), backlog: Mutex::default(), publisher: AtomicWaker::new() }
    }

    #[inline]
    pub(super) fn is_on(&self) -> bool {
        self.starts.load(SeqCst) > 0
    }

    /// Requires: the monitor has subscribed to the channel.
    pub(crate) fn start(&self) {
        self.starts.fetch_add(1, SeqCst);
    }

    /// Adds the command of the client with this address.
    pub(super) fn show(&self, wall_ms: u64, database: DatabaseId, client: &str, args: &[&[u8]]) {
        self.push(wall_ms, database, client, &quote_all(args));
    }

    pub(super) fn show_script_calls(&self, wall_ms: u64, database: DatabaseId, calls: &ScriptCalls) {
        let Some(calls) = &calls.0 else { return };
        for command in calls.lines.lines() {
            self.push(wall_ms, database, "lua", command);
        }
        if calls.omitted > 0 {
            self.push(wall_ms, database, "lua", &format!(" \"... ({} more commands)\"", calls.omitted));
        }
    }

    fn push(&self, wall_ms: u64, database: DatabaseId, client: &str, command: &str) {
        let line = format!("{}.{:03}000 [{database} {client}]{command}\n", wall_ms / 1_000, wall_ms % 1_000);
        let mut backlog = self.backlog();
        if backlog.len() >= BACKLOG_MESSAGES_MAX {
            *backlog = vec![String::new()];
        }

        match backlog.last_mut() {
            Some(last) if (1..MESSAGE_BYTES).contains(&last.len()) => last.push_str(&line),
            _ => backlog.push(line),
        }
        drop(backlog);
        self.publisher.wake();
    }

    /// Publishes the lines, forever.
    pub(crate) async fn publish(&self, backend: &impl RedisBackend) {
        loop {
            let payloads = poll_fn(|context| {
                self.publisher.register(context.waker());
                let payloads = std::mem::take(&mut *self.backlog());
                if payloads.is_empty() { Poll::Pending } else { Poll::Ready(payloads) }
            });
            let messages = payloads.await.into_iter().map(|text| Published::new(self.channel.clone(), text.into()));

            let starts = self.starts.load(SeqCst);
            // This fails only if the peer has stopped.
            let Ok(receivers) = backend.call_channels(ChannelCall::Publish(messages.collect())).await else { continue };
            if receivers.counts.iter().all(|count| *count == 0) {
                // This fails if a new monitor has asked meanwhile.
                _ = self.starts.compare_exchange(starts, 0, SeqCst, SeqCst);
            }
        }
    }

    fn backlog(&self) -> MutexGuard<'_, Vec<String>> {
        self.backlog.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ScriptCalls {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub(super) fn push(&mut self, args: &[Bytes]) {
        let calls = self.0.get_or_insert_default();
        if calls.lines.len() < SCRIPT_BYTES_MAX {
            calls.lines += &quote_all(&Vec::from_iter(args.iter().map(|arg| key_name(arg))));
            calls.lines.push('\n');
        } else {
            calls.omitted += 1;
        }
    }
}

/// Each argument in quotes and after a space, in printable ASCII.
fn quote_all(args: &[&[u8]]) -> String {
    let mut text = String::new();
    for (index, arg) in args.iter().enumerate() {
        if text.len() >= MESSAGE_BYTES {
            _ = write!(text, " \"... ({} more arguments)\"", args.len() - index);
            break;
        }

        text += " \"";
        let (shown, rest) = arg.split_at(arg.len().min(ARGUMENT_BYTES_MAX));
        for byte in shown {
            match byte {
                b'\'' => text.push('\''),
                0x07 => text += "\\a",
                0x08 => text += "\\b",
                _ => text.extend(byte.escape_ascii().map(char::from)),
            }
        }
        if !rest.is_empty() {
            _ = write!(text, "... ({} more bytes)", rest.len());
        }
        text.push('"');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_one_line_of_bounded_length() {
        assert_eq!(quote_all(&[b"set", b"it's \"a\"\r\n\\\xff\x07"]), r#" "set" "it's \"a\"\r\n\\\xff\a""#);

        let line = quote_all(&[&[0; 1 << 20][..]; 100]);
        assert!(line.len() < 2 * MESSAGE_BYTES && line.ends_with("more bytes)\" \"... (98 more arguments)\""), "{}", line.len());
    }
}
