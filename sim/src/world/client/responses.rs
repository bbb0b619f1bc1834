//! Response handling: records each response in the history and runs the immediate oracle checks.

use super::{CONTEXTS_MAX, SavedContext};
use crate::history::crdt::{self, CrdtRead};
use crate::history::{KeyId, Outcome, Read, Scope, ValueId, Values, key_of, typed_values, values_in};
use crate::oracle::{Violation, dots, receipts, siblings};
use crate::request::NativeRequest;
use crate::world::World;
use bytes::Bytes;
use henge::message::{Failure, FailureKind, Found, Receipt, Value};
use henge::unstable::message::Reply;
use henge::unstable::peer::Origin;
use henge::unstable::vclock::Dot;
use std::collections::BTreeSet;

impl World {
    pub(crate) fn on_response(&mut self, origin: Origin, reply: Reply) {
        if self.handle_bootstrap_response(origin, &reply) {
            return;
        }
        let Some(c) = self.waiting(origin) else { return };
        match reply {
            Reply::Written(receipt) => self.on_written(c, &receipt),
            Reply::Found(found) if !self.is_crdt_request(c) => self.on_found(c, found),
            Reply::Missing(missing) if self.is_crdt_request(c) => {
                self.on_crdt_read(c, (None, &[]), missing.context, (missing.answered, 0))
            }
            Reply::Found(found) if self.is_crdt_request(c) => self.on_crdt_found(c, found),
            Reply::Missing(missing) => self.on_read(c, Values::new(), missing.context, (missing.answered, 0)),
            Reply::Listed(listed) => {
                let keys: Vec<Option<KeyId>> = listed.keys.iter().map(|key| key_of(key)).collect();
                if keys.iter().any(|key| key.is_none_or(|key| key.0 >= self.plan.clients.keys)) {
                    self.violations.push(Violation::new(
                        "phantom",
                        format!("a scan returned a key that was never written: {:?}", listed.keys),
                    ));
                }
                self.clients[c].listed.extend(keys.into_iter().flatten());
                if listed.more
                    && let Some(pending) = &mut self.clients[c].pending
                    && let NativeRequest::List(list) = &mut pending.operation.request
                {
                    list.after = listed.resume_after;
                    pending.tries = 0;
                    return self.try_request(c);
                }
                self.finish(c, true);
            }
            Reply::Failed(failure) => {
                let Some(pending) = self.clients[c].pending.as_mut() else { return };
                match failure.kind {
                    // The session saw a value whose only copy was on a lost disk, so `Unavailable` is the correct response from now
                    // on.
                    FailureKind::Unavailable if self.disks_lost > 0 && self.is_recovered && pending.is_last_attempt() => {
                        let key = pending.operation.key;
                        self.clients[c].contexts.remove(&key);
                        self.finish(c, true);
                    }
                    FailureKind::Unavailable
                    | FailureKind::Overloaded
                    | FailureKind::NotFormed
                    | FailureKind::Storage
                    | FailureKind::OutOfMemory => {
                        self.give_up_or_retry(c, true);
                    }
                    FailureKind::BadRequest | FailureKind::TooManySiblings
                        if is_refused_patch(&pending.operation.request, &failure)
                            && self.history.has_had_bytes(pending.operation.key) =>
                    {
                        self.give_up(c, true)
                    }
                    FailureKind::TooManySiblings => self.give_up_or_retry(c, false),
                    FailureKind::Unknown => {
                        if pending.write.is_none() {
                            let what = format!("a read failed with an unknown outcome: {}", failure.message);
                            self.violations.push(Violation::new("liveness", what));
                        }
                        self.on_no_response(origin);
                    }
                    FailureKind::BadRequest | FailureKind::TooLarge | FailureKind::BadContext => {
                        let what =
                            format!("{:?} was rejected as {:?}: {}", pending.operation.request, failure.kind, failure.message);
                        self.violations.push(Violation::new("liveness", what));
                    }
                }
            }
            other => self
                .violations
                .push(Violation::new("liveness", format!("client {} got the unexpected response {other:?}", origin.client))),
        }
    }

    fn on_written(&mut self, c: usize, receipt: &Receipt) {
        let Some(pending) = self.clients[c].pending.as_ref() else { return };
        let (Some(id), key) = (pending.write, pending.operation.key) else {
            return self.violations.push(Violation::new("liveness", "a read got a write response"));
        };
        let own_increments = pending.own_increments;
        let is_retried = pending.uncertain;
        let w = match self.effective_w(pending.epoch, self.history.write(id), pending.operation.quorum, receipt) {
            Ok(w) => w,
            Err(violation) => return self.violations.push(violation),
        };
        let partition = self.partition(key).0;
        self.violations.extend(self.dots.record_receipt(self.history.write(id), partition, &receipt.dots));
        let covered = self.dots.values(partition, &receipt.covered);
        let all_known = receipt.covered.iter().all(|dot| self.dots.is_known(partition, *dot));
        self.stats.acked += 1;
        self.stats.expiring += u64::from(self.history.write(id).expiry.ttl_ms > 0);
        self.stats.retried += u64::from(is_retried);
        self.stats.fallback_writes += u64::from(!receipt.stood_in.is_empty());
        let time = self.time;
        let write = self.history.write_mut(id);
        write.outcome = Outcome::Acked { at: time, w };
        // If a superseded dot is unknown to the oracle, assume, as for a retry, that the write may have superseded anything
        // earlier.
        write.is_retried |= is_retried || !all_known;
        write.covered = covered;
        let write = write.clone();
        self.violations.extend(receipts::check_scope(&self.history, &write));
        let live: Values = write.values.iter().map(|(_, value)| *value).collect();
        let mut covers: Values = live.union(&write.covered).copied().collect();
        covers.extend(write.context.iter().flatten());
        self.save_context(
            c,
            key,
            SavedContext {
                context: receipt.context.clone(),
                covers,
                live,
                is_partial: !matches!(write.scope, Scope::Whole),
                own_increments: own_increments + 1,
            },
        );
        self.finish(c, true);
    }

    fn on_found(&mut self, c: usize, found: Found) {
        let Some(key) = self.clients[c].pending.as_ref().map(|pending| pending.operation.key) else { return };
        let partition = self.partition(key).0;
        let mut shown = shown_in(&found);
        let from_dots = self.dots.values(partition, &found.dots);
        let all_known = found.dots.iter().all(|dot| self.dots.is_known(partition, *dot));
        self.stats.conflicts += u64::from(!found.conflicts.is_empty());
        self.stats.versions_max = self.stats.versions_max.max(found.dots.len() as u64);
        if !self.began_with_old_protocol {
            let documents = found.value.iter().chain(found.conflicts.iter().flat_map(|conflict| &conflict.values));
            self.violations.extend(documents.filter_map(|document| siblings::blend(&self.history, key, &values_of(document))));
        }
        let has_hidden = found.hidden > 0;
        self.violations.extend(all_known.then(|| dots::check_response(key, &shown, &from_dots, has_hidden)).flatten());
        shown.extend(from_dots);
        // Fallback nodes hold only hints, so regular reads count only owners.
        self.on_read(c, shown, found.context, (found.answered, found.stood_in));
    }

    /// Checks the quorum of a read and returns its effective R. `answers` is the number of responders, and how many of them are not
    /// complete owners.
    fn check_read_quorum(&mut self, c: usize, answers: (u8, u8)) -> usize {
        let Some(pending) = &self.clients[c].pending else { return 0 };
        let (key, quorum) = (pending.operation.key, pending.operation.quorum);
        match self.effective_r(pending.epoch, key, quorum, answers) {
            // An evicted peer that is cut off serves R=1 reads until it learns of its eviction.
            Some(1) if self.nodes[pending.target].is_lost => 0,
            Some(r) => r,
            None => {
                let what = format!("a read of key {} with R={quorum:?} is answered by {}", key.0, answers.0);
                self.violations.push(Violation::new("quorum-read", what));
                0
            }
        }
    }

    fn on_read(&mut self, c: usize, shown: Values, context: Bytes, answers: (u8, u8)) {
        let (r, wall_ms) = (self.check_read_quorum(c, answers), self.latest_wall());
        let client = &mut self.clients[c];
        let Some(pending) = client.pending.as_ref() else { return };
        let key = pending.operation.key;
        let NativeRequest::Get(get) = &pending.operation.request else {
            return self.violations.push(Violation::new("liveness", "a write got a read response"));
        };
        let is_partial = !get.path.is_empty();
        if self.nodes[pending.target].is_lost {
            shown.iter().for_each(|value| self.history.record_lost(*value, self.time));
        }
        self.history.record_read(Read {
            client: client.id,
            key,
            path: get.path.clone(),
            r,
            invoked: pending.invoked,
            ended: self.time,
            wall_ms,
            shown: shown.clone(),
            session: pending.session.clone(),
        });
        client.found.insert(key, shown.clone());
        self.save_context(c, key, SavedContext { context, covers: shown.clone(), live: shown, is_partial, own_increments: 0 });
        self.finish(c, true);
    }

    /// Whether the client's pending request is for a counter or set.
    fn is_crdt_request(&self, c: usize) -> bool {
        self.clients[c].pending.as_ref().is_some_and(|pending| crdt::is_crdt(pending.operation.key))
    }

    fn on_crdt_found(&mut self, c: usize, found: Found) {
        if !found.conflicts.is_empty() {
            let what = format!("a counter or set has siblings: {:?}", found.conflicts);
            self.violations.push(Violation::new("crdt", what));
        }
        self.on_crdt_read(c, (found.value.as_ref(), &found.dots), found.context, (found.answered, found.stood_in));
    }

    fn on_crdt_read(&mut self, c: usize, (value, dots): (Option<&Value>, &[Dot]), context: Bytes, answers: (u8, u8)) {
        let r = self.check_read_quorum(c, answers);
        let client = &self.clients[c];
        let Some(pending) = client.pending.as_ref() else { return };
        let (key, digit) = (pending.operation.key, (client.id - crdt::FIRST_CLIENT) as usize);
        let shown = match crdt::read(key, value) {
            Ok(shown) => shown,
            Err(what) => return self.violations.push(Violation::new("crdt", format!("key {}: {what}", key.0))),
        };
        // A response that may double-count gives no lower bound on the increments that the session has seen.
        let own_increments =
            if crdt::may_count_twice(dots) { pending.own_increments } else { pending.own_increments.max(shown.digit(digit)) };
        self.crdts.reads.push(CrdtRead {
            key,
            r,
            invoked: pending.invoked,
            ended: self.time,
            own_increments: (digit, pending.own_increments),
            shown,
        });
        self.save_context(
            c,
            key,
            SavedContext { context, covers: Values::new(), live: Values::new(), is_partial: true, own_increments },
        );
        self.finish(c, true);
    }

    fn save_context(&mut self, c: usize, key: KeyId, saved: SavedContext) {
        if saved.context.is_empty() {
            // The request did not ask for a context.
            return;
        }
        let contexts = self.clients[c].contexts.entry(key).or_default();
        contexts.push_back(saved);
        if contexts.len() > CONTEXTS_MAX {
            contexts.pop_front();
        }
    }
}

/// True for a patch that has found bytes, alone or among siblings.
fn is_refused_patch(request: &NativeRequest, failure: &Failure) -> bool {
    matches!(request, NativeRequest::Update(_))
        && ["not a document", "has siblings"].iter().any(|cause| failure.message.contains(cause))
}

/// The values in a response and its siblings.
pub(in crate::world) fn shown_in(found: &Found) -> Values {
    let siblings = found.conflicts.iter().flat_map(|conflict| &conflict.values);
    found.value.iter().chain(siblings).flat_map(values_of).collect()
}

fn values_of(value: &Value) -> BTreeSet<ValueId> {
    match value {
        Value::Bytes(bytes) | Value::Json(bytes) => values_in(bytes),
        Value::Typed(typed) => typed_values(typed),
        Value::Counter(_) | Value::Set(_) => Values::new(),
    }
}
