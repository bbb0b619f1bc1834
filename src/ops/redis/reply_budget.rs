//! The memory of replies. No handler has to ask for it: a read of the sharded port runs through [`read_within_budget`], and every
//! request of the serial port through its `ReplyRoom`.
//!
//! The size of a reply is known only once it exists. So a reply that does not fit is dropped at once. Its command waits for that
//! much memory while it holds none, and runs again.

use super::backend::RedisBackend;
use super::response::{CommandFuture, CommandResult};
use futures_util::FutureExt;
use std::future::poll_fn;
use std::task::{Poll, Waker};

/// A full pipeline of commands that take this much memory fits the buffers of its connection.
pub(crate) const UNRESERVED_BYTES_MAX: usize = 128 << 10;

/// A part of the budget, which returns when this is dropped.
pub type ReplyCharge = Box<dyn Send>;

/// A connection's access to the memory that all replies share. Sizes are in bytes.
pub trait ReplyBudget: Send + Sync {
    /// Takes memory if it is free now. Any thread may call this.
    fn take(&self, bytes: usize) -> Option<ReplyCharge>;

    /// Raises the reservation of the command that is being polled to `bytes`. False if the command must wait.
    fn covers(&self, bytes: usize, waker: &Waker) -> bool;

    /// Ends the reservation of the command that is being polled, which will not reply soon.
    fn release(&self);
}

/// Waits until the running command has reserved this many bytes in all. The caller must hold no lock.
pub(crate) async fn cover(backend: &impl RedisBackend, bytes: usize) {
    if bytes > UNRESERVED_BYTES_MAX
        && let Some(budget) = backend.reply_budget()
    {
        poll_fn(|context| if budget.covers(bytes, context.waker()) { Poll::Ready(()) } else { Poll::Pending }).await;
    }
}

/// Runs a command that changes nothing, until its reply has memory.
pub(super) async fn read_within_budget(backend: &impl RedisBackend, read: impl Fn() -> CommandFuture) -> CommandResult {
    loop {
        let response = read().await?;
        let bytes = response.memory_bytes();
        if cover(backend, bytes).now_or_never().is_some() {
            return Ok(response);
        }

        drop(response);
        cover(backend, with_growth(bytes)).await;
    }
}

/// The reservation for a reply of this size, whose data may grow before its command runs again.
pub(super) fn with_growth(bytes: usize) -> usize {
    bytes + bytes / 32
}
