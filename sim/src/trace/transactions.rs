//! Summaries of transactions and consensus messages.

use super::{packed, short, text};
use henge::message::Transaction;
use henge::unstable::consensus::{Batch, ConsensusMessage};
use henge::unstable::membership::paxos::{Acceptor, Ballot};
use henge::unstable::message::{LockMessage, TransactionResult};

/// Summarizes a transaction.
pub fn request(transaction: &Transaction) -> String {
    join(transaction.operations.iter().map(|operation| match &operation.mutation {
        Some(mutation) => format!("{} {mutation:?} if {:?}", text(&operation.key), operation.conditions),
        None => format!("read {}", text(&operation.key)),
    }))
}

/// Summarizes the response to a transaction.
pub fn reply(reply: &TransactionResult) -> String {
    match reply {
        Ok(outcome) => {
            let verdict = if outcome.succeeded() { "succeeded" } else { "condition failed" };
            let previous = outcome.results.iter().map(|result| match &result.previous {
                Some(found) => format!("{:?} as {:?}", found.value, found.dots),
                None => "nothing".to_string(),
            });
            format!("{verdict}, token {}, found {}", outcome.fencing_token, join(previous))
        }
        Err(failure) => format!("{:?}: {}", failure.kind, failure.message),
    }
}

/// Summarizes a consensus message. `p3` is partition 3.
pub fn message(message: &ConsensusMessage) -> String {
    use ConsensusMessage as M;
    let role = |is_voter: bool| if is_voter { "" } else { " (not a voter)" };
    match message {
        M::Forwarded { id, outcome } => format!("forward response: {} #{}", reply(&Ok(outcome.clone())), short(id.0)),
        M::Prepare { partition, ballot: it } => format!("p{partition} prepare {}", ballot(*it)),
        M::Promise { partition, votes: it, is_voter } => format!("p{partition} promise {}{}", votes(it), role(*is_voter)),
        M::Accept { partition, ballot: it, batch } => format!("p{partition} accept {} [{}]", ballot(*it), deltas(batch)),
        M::Accepted { partition, ballot: it, is_voter } => format!("p{partition} accepted {}{}", ballot(*it), role(*is_voter)),
        M::Rejected { partition, promised } => format!("p{partition} rejected for {}", ballot(*promised)),
        M::Settle { partition, ballot: it } => format!("p{partition} settle {}", ballot(*it)),
        M::Read(read) => {
            let keys = join(read.keys.iter().map(|(key, _)| text(key)));
            format!("p{} read {keys} under {} #{}", read.partition, ballot(read.ballot), short(read.id.0))
        }
        M::ReadResult(result) => {
            let states =
                result.states.as_ref().map_or_else(String::clone, |states| join(states.iter().map(|state| packed(&state.entry))));
            format!("p{} read result {states}{} #{}", result.partition, role(result.is_voter), short(result.id.0))
        }
        M::Survey { partition, id, epoch } => format!("p{partition} survey in epoch {epoch} #{}", short(id.0)),
        M::SurveyResult { partition, id, votes: it } => format!("p{partition} survey result {} #{}", votes(it), short(id.0)),
        other => format!("{other:?}"),
    }
}

fn ballot(ballot: Ballot) -> String {
    format!("{}/{}", ballot.round, ballot.actor)
}

fn votes(votes: &Acceptor<Batch>) -> String {
    let [promised, accepted] = [votes.promised(), votes.accepted_ballot()].map(|it| it.map_or("none".to_string(), ballot));
    format!("{promised}, accepted {accepted} [{}]", votes.value().map(deltas).unwrap_or_default())
}

fn deltas(batch: &Batch) -> String {
    join(batch.deltas().iter().map(|delta| format!("{} {}", text(&delta.key), packed(&delta.entry))))
}

fn join(parts: impl Iterator<Item = String>) -> String {
    parts.collect::<Vec<_>>().join("; ")
}

/// Summarizes a message about the locks of Redis commands.
pub fn lock(message: &LockMessage) -> String {
    let acquires = message.acquires.iter().map(|it| format!("acquire {} {:?} {:04x}", it.id.0, it.mode, it.name.0 as u16));
    let releases = message.releases.iter().map(|(id, name)| format!("release {} {:04x}", id.0, name.0 as u16));
    let queries = message.digest_queries.iter().map(|(id, key)| format!("digest of {} for {}", text(key), id.0));
    let grants = message.grants.iter().map(|it| format!("grant {}{}", it.id.0, if it.is_forced { " forced" } else { "" }));
    let extensions = message.extensions.iter().map(|operation| format!("extend {:x}", operation.0));
    let pings = [("ping", message.ping), ("pong", message.pong)].into_iter().filter(|(_, number)| *number != 0);
    let items = acquires
        .chain(releases)
        .chain(queries)
        .chain(grants)
        .chain(extensions)
        .chain(pings.map(|(name, number)| format!("{name} {number}")));
    format!("locks at {:?}: {}", message.time, Vec::from_iter(items).join(", "))
}
