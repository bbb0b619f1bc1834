//! Generates counter and set requests. [`crate::history::crdt`] describes the encoding.

use super::Operation;
use crate::history::crdt::{CLIENTS, DIGIT, INNER, PLAIN, SET, path_of};
use crate::history::{KeyId, Scope, key_name};
use crate::request::NativeRequest;
use crate::rng::SimRng;
use bytes::Bytes;
use henge::message::{Get, Quorum, Update};

/// The `ttl` of a write whose key a majority has shown to be permanent (spec/client-protocol.md#expiry).
pub(super) const READ_AS_PERMANENT: u64 = 0b111 << 61 | 0b11 << 48;

/// Generates one client's requests.
#[derive(Debug)]
pub struct CrdtWorkload {
    digit: usize,
    /// Members that it has tried to add and not yet tried to remove.
    members: Vec<u64>,
    number: u64,
}

impl CrdtWorkload {
    /// The generator for the client with index `digit`.
    pub fn new(digit: usize) -> CrdtWorkload {
        CrdtWorkload { digit, members: Vec::new(), number: 0 }
    }

    /// The next request.
    pub fn next_operation(&mut self, rng: &mut SimRng) -> Operation {
        let key = *rng.pick(&[PLAIN, PLAIN, INNER, SET]);
        // Avoid W=1: there is no guarantee for a write that only one owner has seen.
        let quorum = *rng.pick(&[Quorum::Default, Quorum::Default, Quorum::Default, Quorum::All]);
        if rng.chance(0.35) {
            let r = *rng.pick(&[Quorum::Default, Quorum::Default, Quorum::Exactly(1), Quorum::All]);
            return read_crdt(key, r);
        }
        let update = match key {
            SET if rng.chance(0.4) && !self.members.is_empty() => {
                let member = self.members.swap_remove(rng.below(self.members.len() as u64) as usize);
                Update::elements(key_name(key), "", Vec::new(), vec![member.to_string().into()])
            }
            SET => {
                self.number += 1;
                let member = self.number * CLIENTS + self.digit as u64;
                self.members.push(member);
                Update::elements(key_name(key), "", vec![member.to_string().into()], Vec::new())
            }
            _ => return increment(key, self.digit, quorum),
        };
        change(key, update, quorum)
    }
}

/// Adds one to a digit of a counter.
pub fn increment(key: KeyId, digit: usize, quorum: Quorum) -> Operation {
    change(key, Update::increment(key_name(key), path_of(key), 1 << (DIGIT * digit as u32)), quorum)
}

/// Like [`increment`], but it reports a majority read as a Redis command does, and so compacts at once.
pub fn compacting_increment(key: KeyId, digit: usize, quorum: Quorum) -> Operation {
    let mut operation = increment(key, digit, quorum);
    if let NativeRequest::Update(update) = &mut operation.request {
        update.ttl_ms = READ_AS_PERMANENT;
    }
    operation
}

fn change(key: KeyId, update: Update, quorum: Quorum) -> Operation {
    let request = NativeRequest::Update(Update { w: quorum, ..update });
    Operation { key, request, scope: Some(Scope::Paths(Vec::new())), values: Vec::new(), quorum }
}

/// Reads a counter or a set.
pub fn read_crdt(key: KeyId, quorum: Quorum) -> Operation {
    let request = NativeRequest::Get(Get {
        key: key_name(key),
        path: path_of(key).to_string(),
        r: quorum,
        session: Bytes::new(),
        last_writer_wins: false,
        deadline_ms: 0,
        wants_context: true,
    });
    Operation { key, request, scope: None, values: Vec::new(), quorum }
}
