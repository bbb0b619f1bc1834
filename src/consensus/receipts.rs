//! Lets a transaction run only once, although its sender may retry it at another proposer.
//!
//! The *sender* is the peer that has taken the transaction from its client, and each attempt carries a *ticket* with the sender and
//! a sequence number. A *receipt* is the stored reply for one ticket. Once the sender has answered its client, it *closes* the
//! ticket: the receipt is dropped, and a late attempt is refused. A sender's receipts and closed tickets are its *account*.
//!
//! Each batch of transactions that Paxos decides, or *chooses*, carries all accounts forward. So a reply is chosen together with
//! its writes, and the next proposer returns it instead of running the transaction again. A reply that is too large for a receipt
//! is *abridged*, which leaves out the values that it has read, or else is lost.

use super::ticket::{Closed, Sender, Ticket};
use crate::base::msgpack::{self, BodyWriter};
use crate::broken::{mutant, unless_mutant};
use crate::limits::{RECEIPT_BYTES_MAX, RECEIPTS_BYTES_MAX, RECEIPTS_MAX};
use crate::message::bare_failure::BareFailure;
use crate::message::{Failure, FailureKind, Found, KeyResult, TransactionOutcome, TransactionResult};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;

/// The most that a receipt takes beside its reply.
const RECEIPT_FIELDS_BYTES: usize = 16;
/// The reply to a Redis command is rarely larger.
const TYPICAL_RECEIPT_BYTES: usize = 64;

#[derive(Default, Debug)]
pub(crate) struct Receipts {
    accounts: BTreeMap<Sender, Account>,
    count: usize,
    reply_bytes: usize,
    /// True if a reply holds only once these receipts are chosen, or if that frees much space.
    must_be_chosen: bool,
}

#[derive(Default, Debug, Serialize, Deserialize)]
struct Account {
    closed: Closed,
    receipts: BTreeMap<u64, Receipt>,
}

/// Any change of an account changes one of these counts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct AccountSize {
    closed_tickets: u64,
    receipts: usize,
}

#[derive(Debug, Serialize, Deserialize)]
struct Receipt {
    has_written: bool,
    /// Empty if it was too large.
    reply: Bytes,
}

impl Receipts {
    /// `None` if the bytes are malformed.
    pub fn decode(bytes: &[u8]) -> Option<Receipts> {
        let accounts = if bytes.is_empty() { BTreeMap::new() } else { msgpack::decode(bytes).ok()? };
        let mut receipts = Receipts { accounts, ..Receipts::default() };
        receipts.measure();
        Some(receipts)
    }

    pub fn encode(&self) -> Bytes {
        if self.accounts.is_empty() {
            return Bytes::new();
        }

        let encoded = super::encode(self.reply_bytes + self.count * RECEIPT_FIELDS_BYTES, |out| {
            out.map(self.accounts.len());
            for (sender, account) in &self.accounts {
                out.array(2);
                out.number(sender.actor.0);
                out.number(sender.generation.0);
                account.write(out);
            }
        });
        encoded.freeze()
    }

    /// Returns the receipts as the next round finds them once they are chosen.
    pub fn into_chosen(self) -> Receipts {
        Receipts { must_be_chosen: false, ..self }
    }

    pub fn must_be_chosen(&self) -> bool {
        self.must_be_chosen
    }

    /// Drops the receipts of the transactions that their senders have answered.
    pub fn close(&mut self, news: BTreeMap<Sender, Closed>) {
        for (sender, closed) in news {
            let account = self.accounts.entry(sender).or_default();
            if closed.count() > account.closed.count() {
                account.receipts.retain(|number, _| !closed.contains(*number));
                account.closed = closed;
            }
        }

        let before = self.reply_bytes;
        self.measure();
        self.must_be_chosen |= before - self.reply_bytes > RECEIPT_BYTES_MAX;
    }

    /// Forgets the senders that `is_kept` rejects.
    pub fn retain(&mut self, mut is_kept: impl FnMut(Sender, AccountSize) -> bool) {
        self.accounts.retain(|sender, account| {
            is_kept(*sender, AccountSize { closed_tickets: account.closed.count(), receipts: account.receipts.len() })
        });
        self.measure();
    }

    /// True if the attempt would need a receipt for which there is no room.
    pub fn is_full_for(&self, ticket: &Ticket) -> bool {
        self.count >= RECEIPTS_MAX && self.accounts.get(&ticket.sender).is_none_or(|it| !it.receipts.contains_key(&ticket.number))
    }

    /// Returns the reply of an earlier attempt, or else of `run`.
    pub fn run_once(&mut self, ticket: &Ticket, run: impl FnOnce() -> TransactionResult) -> TransactionResult {
        mutant!(ReceiptIgnored, return run());
        let account = self.accounts.entry(ticket.sender).or_default();

        if unless_mutant!(ClosedTicketRuns, account.closed.contains(ticket.number), false) {
            return Err(Failure::new(FailureKind::Unknown, "the transaction has been answered already"));
        }
        if let Some(receipt) = account.receipts.get(&ticket.number) {
            return receipt.reply();
        }

        // After a retry has found its condition false, the first attempt must not find it true.
        let reply = run();
        let has_written = has_written(&reply);
        let needs_receipt = unless_mutant!(IdleRetryUnrecorded, has_written || ticket.is_retry, has_written);

        if needs_receipt {
            let kept =
                encode_reply(&reply, RECEIPT_BYTES_MAX).filter(|encoded| self.reply_bytes + encoded.len() <= RECEIPTS_BYTES_MAX);
            let receipt = Receipt { has_written, reply: kept.unwrap_or_default() };
            self.count += 1;
            self.reply_bytes += receipt.reply.len();
            self.must_be_chosen = true;
            account.receipts.insert(ticket.number, receipt);
        }
        reply
    }

    fn measure(&mut self) {
        let receipts = || self.accounts.values().flat_map(|account| account.receipts.values());
        self.count = receipts().count();
        self.reply_bytes = receipts().map(|receipt| receipt.reply.len()).sum();
    }
}

impl Account {
    /// Encodes it as serde would.
    fn write(&self, out: &mut BodyWriter<'_>) {
        out.array(2);
        self.closed.write(out);
        out.map(self.receipts.len());
        for (number, receipt) in &self.receipts {
            out.number(*number);
            out.array(2);
            out.flag(receipt.has_written);
            out.bytes(&receipt.reply);
        }
    }
}

impl Receipt {
    fn reply(&self) -> TransactionResult {
        decode_reply(&self.reply, self.has_written)
    }
}

/// Decodes the receipts of a batch and their replies, and encodes them again.
pub fn reencode_receipts(bytes: &[u8]) -> Option<Bytes> {
    let receipts = Receipts::decode(bytes)?;
    for receipt in receipts.accounts.values().flat_map(|account| account.receipts.values()) {
        drop(receipt.reply());
    }
    Some(receipts.encode())
}

pub(crate) fn has_written(reply: &TransactionResult) -> bool {
    reply.as_ref().is_ok_and(|outcome| outcome.fencing_token != 0)
}

/// A reply above `bytes_max` is abridged if it has written, and is otherwise lost.
fn encode_reply(reply: &TransactionResult, bytes_max: usize) -> Option<Bytes> {
    encode_whole(reply, bytes_max).or_else(|| reply.as_ref().ok().filter(|_| has_written(reply)).map(encode_abridged))
}

/// Empty bytes stand for a lost reply.
pub(crate) fn decode_reply(encoded: &[u8], has_written: bool) -> TransactionResult {
    let reply = msgpack::decode::<Result<_, BareFailure>>(encoded).map_err(|_| Failure::reply_lost(has_written))?;
    reply.map_err(Failure::from)
}

/// `None` for a reply above `bytes_max`.
pub(crate) fn encode_whole(reply: &TransactionResult, bytes_max: usize) -> Option<Bytes> {
    let reply = reply.as_ref().map_err(BareFailure::from);

    let mut buffer = ReplyBuffer { bytes: Vec::with_capacity(TYPICAL_RECEIPT_BYTES), bytes_max };
    rmp_serde::encode::write(&mut buffer, &reply).ok()?;
    Some(Bytes::copy_from_slice(&buffer.bytes))
}

/// Ends the encoding of a large value early.
struct ReplyBuffer {
    bytes: Vec<u8>,
    bytes_max: usize,
}

impl io::Write for ReplyBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    // Serde writes most bytes one at a time.
    #[inline(always)]
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.bytes.len() + bytes.len() > self.bytes_max {
            return Err(io::ErrorKind::WriteZero.into());
        }
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The tags, numbers and outcomes alone. They take at most 50 bytes for each operation, apart from the digits of a float.
fn encode_abridged(outcome: &TransactionOutcome) -> Bytes {
    let abridge = |result: &KeyResult| {
        // Only a sender of operations can decode the digest.
        let previous_digest = result.previous.as_ref().filter(|_| result.outcome.is_some()).and_then(Found::string_digest);
        KeyResult { previous: None, receipt: None, outcome: result.outcome.clone(), previous_digest, ..*result }
    };

    let results = outcome.results.iter().map(abridge).collect();
    let reply: TransactionResult = Ok(TransactionOutcome { results, is_abridged: true, ..*outcome });
    msgpack::encode(&reply).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vclock::{Actor, Generation};
    use rand::rngs::ChaCha8Rng;
    use rand::{RngExt, SeedableRng};

    const SENDER: Sender = Sender { actor: Actor(1), generation: Generation(2) };

    fn ticket(number: u64) -> Ticket {
        Ticket { sender: SENDER, number, is_retry: true, closed: Closed::default() }
    }

    fn reply(fencing_token: u64, results: usize) -> TransactionResult {
        Ok(TransactionOutcome {
            results: vec![KeyResult::default(); results],
            failed_condition: None,
            fencing_token,
            is_abridged: false,
        })
    }

    #[test]
    fn attempts_in_any_order_run_once_and_leave_one_range() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        for _ in 0..20 {
            let mut stored = Bytes::new();
            let mut copies = vec![Closed::default()];
            let mut first_replies = BTreeMap::new();
            for step in 0..1_000 {
                let number = rng.random_range(0..12);
                let mut receipts = Receipts::decode(&stored).unwrap();
                receipts.close([(SENDER, copies[rng.random_range(0..copies.len())].clone())].into());
                let result = receipts.run_once(&ticket(number), || {
                    assert_eq!(first_replies.insert(number, reply(step % 3, 1)), None);
                    reply(step % 3, 1)
                });
                stored = receipts.encode();
                assert_eq!(stored, rmp_serde::to_vec(&receipts.accounts).unwrap());

                let mut closed = copies[copies.len() - 1].clone();
                assert!(closed.contains(number) || result == first_replies[&number]);
                if !closed.contains(number) && rng.random() {
                    closed.insert(number);
                    copies.push(closed);
                }
            }
            assert_eq!(stored[..], [0x81, 0x92, 1, 2, 0x92, 0x91, 0x92, 0, 12, 0x80]);
        }
    }

    #[test]
    fn a_large_reply_is_abridged_if_it_wrote_and_is_otherwise_dropped() {
        let abridged = reply(1, 1_000).map(|outcome| TransactionOutcome { is_abridged: true, ..outcome });
        for (token, expected) in [(1, abridged), (0, Err(Failure::reply_lost(false)))] {
            let mut receipts = Receipts::default();
            assert_eq!(receipts.run_once(&ticket(0), || reply(token, 1_000)), reply(token, 1_000));
            assert_eq!(receipts.run_once(&ticket(0), || unreachable!()), expected);
        }
    }

    #[test]
    fn the_most_receipts_fit_a_frame_beside_the_largest_round() {
        let mut receipts = Receipts::default();
        let mut number = 1 << 40;
        while !receipts.is_full_for(&ticket(number)) {
            receipts.run_once(&ticket(number), || reply(1, 20)).unwrap();
            number += 1;
        }
        assert!(!receipts.is_full_for(&ticket(number - 1)));
        assert_eq!(receipts.run_once(&ticket(number - 1), || unreachable!()), Err(Failure::reply_lost(true)));
        assert!(receipts.encode().len() < (crate::limits::FRAME_BYTES_MAX - crate::limits::ROUND_BYTES_MAX) * 3 / 4);
    }
}
