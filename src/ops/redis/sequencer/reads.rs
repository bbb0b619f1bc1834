//! Answers reads beside the sequencer's rounds, as soon as a peek shows that the copy is current for them.
//!
//! A connection's open requests either all wait for peeks or all wait for rounds, so they cannot pass each other. A read that cannot
//! simply be answered, for example because it finds an expired key, joins the next round.

use super::batch::Reader;
use super::inbox::Inbox;
use super::peeks::{PeekState, Peeks};
use super::queue::Queue;
use super::request::{Request, Senders};
use super::view::View;
use crate::broken::{invariant, mutant, unless_mutant};
use crate::message::Failure;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::response::Response;
use crate::serial::{Effect, Head};
use crate::vclock::CheckedTime;
use std::cell::OnceCell;
use std::collections::BTreeSet;

/// A record that this peer is appending. The copy must stay at its base meanwhile.
pub(super) struct OwnAppend<'a> {
    /// The head after the record, if that is a single entry.
    head: Option<Head>,
    effects: &'a [Effect],
    /// The names of the changed keys, or `None` after a flush.
    changed: OnceCell<Option<BTreeSet<&'a [u8]>>>,
}

impl<'a> OwnAppend<'a> {
    pub fn new(head: Option<Head>, effects: &'a [Effect]) -> OwnAppend<'a> {
        OwnAppend { head, effects, changed: OnceCell::new() }
    }

    /// True if the read must wait for the outcome. Another peer may already have shown the new value.
    fn affects(&self, read: &Request) -> bool {
        mutant!(ReadPassesOwnAppend, return false);
        mutant!(ReadAwaitsAnyAppend, return true);
        let changed = self.changed.get_or_init(|| {
            let flushes =
                unless_mutant!(ReadPassesOwnFlush, self.effects.iter().any(|effect| matches!(effect, Effect::Flush)), false);
            if flushes { None } else { Some(self.effects.iter().flat_map(Effect::keys).map(|name| &name[..]).collect()) }
        });
        changed.as_ref().is_none_or(|changed| read.program.key_names().any(|name| changed.contains(name)))
    }
}

/// Gives each new request to the next peek, or leaves it for the next round.
pub(super) fn admit(requests: Vec<Request>, peeks: &mut Peeks<'_>, queue: &mut Queue) {
    if requests.is_empty() || (peeks.reads().next().is_none() && !requests.iter().any(|request| request.is_keyed_read)) {
        return queue.defer(requests);
    }

    let others = requests.iter().filter(|request| !request.is_keyed_read);
    let in_rounds = Senders::from_iter(queue.all().chain(others));
    let none = Senders::default();
    defer_reads_of(unless_mutant!(WritePassesRead, &in_rounds, &none), peeks, queue);

    for request in requests {
        let needs_round = unless_mutant!(ReadPassesWrite, in_rounds.contains(&request), !request.is_keyed_read);
        if needs_round {
            queue.defer([request]);
        } else {
            peeks.unsent().reads.push(request);
        }
    }
    invariant!(
        !shares_connection(peeks, queue),
        "a connection's open requests must all wait for peeks, or all for rounds",
        unless WritePassesRead
    );
}

fn shares_connection(peeks: &Peeks<'_>, queue: &Queue) -> bool {
    let in_rounds = Senders::from_iter(queue.all());
    peeks.reads().any(|read| in_rounds.contains(read))
}

fn defer_reads_of(senders: &Senders, peeks: &mut Peeks<'_>, queue: &mut Queue) {
    if !senders.is_empty() {
        queue.defer(peeks.take_reads(|read| senders.contains(read)));
    }
}

/// Answers the reads for which the copy is current, and defers those that need a round.
pub(super) fn answer(
    view: View<'_, '_, impl RedisBackend>,
    peeks: &mut Peeks<'_>,
    queue: &mut Queue,
    time: CheckedTime,
    append: Option<&OwnAppend<'_>>,
) {
    let mut reader = None;
    let mut waiting = Senders::default();
    let mut needing_round = Senders::default();

    for peek in peeks.iter_mut() {
        mutant!(
            RivalTakenForOwnAppend,
            if let PeekState::Unreached { head, .. } = &mut peek.state {
                *head = append.and_then(|append| append.head).filter(|own| own.position == head.position).unwrap_or(*head);
            }
        );
        let uncertain = match &peek.state {
            PeekState::Reached => None,
            PeekState::Unreached { head, .. } if append.is_some_and(|append| append.head == Some(*head)) => append,
            PeekState::Failed(failure) => {
                refuse(std::mem::take(&mut peek.reads), failure, view.env.inbox());
                continue;
            }
            _ => break,
        };

        for read in std::mem::take(&mut peek.reads) {
            mutant!(ReadPassesRead, waiting = Senders::default());
            if !waiting.contains(&read) && !uncertain.is_some_and(|append| append.affects(&read)) {
                if let Some(result) = reader.get_or_insert_with(|| Reader::new(view, time)).run(&read) {
                    if let Some(tracked) = result.tracked {
                        view.observers.tracked().insert_reads(*tracked);
                    }
                    view.env.engine.listener.reads.record(result.lookups);
                    read.respond(result.reply);
                    continue;
                }
                needing_round.insert(&read);
            }
            waiting.insert(&read);
            peek.reads.push(read);
        }
    }

    if let Some(reader) = reader {
        reader.finish();
    }
    defer_reads_of(&needing_round, peeks, queue);
}

fn refuse(reads: Vec<Request>, failure: &Failure, inbox: &Inbox) {
    for read in reads {
        inbox.void_receipts();
        read.respond(Response::from(failure.clone()));
    }
}
