//! Hedged reads and avoidance of stalled peers.

use super::channel::{CallError, Channel};
use super::endpoint::Slot;
use super::handle::{ANSWER_GRACE, Client, Tried, View, no_answer};
use crate::hedging::Budget;
use crate::message::Request;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How often a slow read rechecks an exhausted hedge budget.
const LOOK_AGAIN: Duration = Duration::from_millis(10);

/// The client moves on to another owner after `connect_timeout / DIAL_SHARE`.
const DIAL_SHARE: u32 = 8;

impl Client {
    /// The next owner that is not avoided.
    pub(super) fn better(&self, view: Option<&View>, request: &Request, from: usize, turn: usize) -> Option<Arc<Slot>> {
        let candidates = (from..).map_while(|at| self.candidate(view, request, at, turn));
        candidates.take_while(|(_, owner)| *owner).map(|(slot, _)| slot).find(|slot| !slot.is_avoided())
    }

    /// Returns the connection to a peer, or a human-readable error. A stalled peer accepts connections but never sends its hello,
    /// so if another owner is available this waits only briefly and lets the dial continue in the background.
    pub(super) async fn dial(&self, slot: &Arc<Slot>, has_another: bool) -> Result<Arc<Channel>, String> {
        if !has_another || slot.is_open() {
            return slot.channel(&self.inner.options).await.map_err(|error| error.to_string());
        }
        let (dialled, options) = (slot.clone(), self.inner.options.clone());
        let dialling = tokio::spawn(async move { dialled.channel(&options).await });
        match tokio::time::timeout(self.inner.options.connect_timeout / DIAL_SHARE, dialling).await {
            Ok(Ok(dialled)) => dialled.map_err(|error| error.to_string()),
            _ => Err(no_answer(slot.address(), &CallError::TimedOut)),
        }
    }

    /// Occasionally probes an avoided peer in the background. It gets no other requests, so its recovery would otherwise go
    /// unnoticed.
    pub(super) fn try_apart(&self, slot: &Arc<Slot>) {
        if !slot.is_to_be_tried() {
            return;
        }
        let (slot, options) = (slot.clone(), self.inner.options.clone());
        // Wait as long as a write would: a timeout closes the connection and fails its other pending calls.
        let patience = options.deadline + ANSWER_GRACE;
        tokio::spawn(async move {
            if let Ok(channel) = slot.channel(&options).await {
                // Only the arrival of a response matters, and the channel counts that.
                let _ = channel.call(&Request::Describe, patience).await;
            }
        });
    }

    /// A hedged read: also queries `second` if the first owner is slow and the budget allows. The first success wins.
    pub(super) async fn try_at_two(
        &self,
        first: (&Slot, Arc<Channel>),
        second: &Slot,
        request: &Request,
        give_up: Instant,
    ) -> Tried {
        let (slot, channel) = first;
        self.budget().earn();
        let mut copy = request.clone();
        let asked = self.try_at(slot, channel, &mut copy, true, give_up);
        tokio::pin!(asked);
        if let Ok(tried) = tokio::time::timeout(slot.hedge_after(), &mut asked).await {
            return tried;
        }
        // A fully stalled peer bypasses the budget: it has too many reads pending, and new requests avoid it anyway.
        while !slot.is_avoided() && !self.budget().take() {
            if let Ok(tried) = tokio::time::timeout(LOOK_AGAIN, &mut asked).await {
                return tried;
            }
        }
        let mut also = Box::pin(async {
            let channel = second.channel(&self.inner.options).await.ok()?;
            Some(self.try_at(second, channel, &mut request.clone(), true, give_up).await)
        });
        let (mut first_done, mut second_done) = (None, false);
        loop {
            tokio::select! {
                tried = &mut asked, if first_done.is_none() => {
                    if second_done || tried.is_good() {
                        return tried;
                    }
                    first_done = Some(tried);
                }
                tried = &mut also, if !second_done => {
                    second_done = true;
                    match (tried, first_done.take()) {
                        (Some(tried), _) if tried.is_good() => return tried,
                        (_, Some(tried)) => return tried,
                        (_, None) => {}
                    }
                }
            }
        }
    }

    fn budget(&self) -> std::sync::MutexGuard<'_, Budget> {
        self.inner.budget.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }
}
