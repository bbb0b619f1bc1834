//! Reports peer effects to the oracles, and queries peers on their behalf.

use super::World;
use crate::history::{KeyId, key_name, key_of};
use crate::node::Node;
use crate::node::requests::PeerRequest;
use crate::oracle::{Violation, expiry};
use crate::replication::applies;
use crate::request::read_key;
use bytes::Bytes;
use henge::message::MemberId;
use henge::unstable::message::ForwardBody;
use henge::unstable::message::{Fetch, FetchMode, OperationId, Reply};
use henge::unstable::peer::{Effect, Event as PeerEvent, LookupHints, Origin};
use henge::unstable::peer_message::PeerMessage;
use henge::unstable::storage::DiskJob;
use henge::unstable::vclock::{Dot, DotSet, Entry, unpack};

/// Operation id of oracle queries.
const AUDIT: OperationId = OperationId(u64::MAX);

impl World {
    pub(super) fn observe_message(&mut self, n: usize, message: &PeerMessage, requests: Vec<PeerRequest>) {
        for apply in applies(message) {
            if let (Ok(entry), Some(key)) = (unpack(&apply.entry), key_of(&apply.key)) {
                self.record_versions(key, &entry);
            }
        }

        match message {
            PeerMessage::Forwarding(forward) if let ForwardBody::Request(request, _) = &forward.body => {
                self.relayed_reads.extend(read_key(request).and_then(|name| key_of(&name)).map(|key| (n, key)));
            }
            PeerMessage::Forwarding(forward) if let ForwardBody::Reply(reply) = &forward.body => {
                if let [PeerRequest::Get(name)] = &requests[..]
                    && let Some(key) = key_of(name)
                {
                    self.check_unexpired(n, key, reply);
                }
            }
            PeerMessage::Applied(_) => requests.into_iter().for_each(|request| match request {
                PeerRequest::Apply(key, _) if self.has_unsynced_writes(&key) => {}
                PeerRequest::Apply(key, entry) => self.nodes[n].shadow.on_applied(&key, &entry),
                PeerRequest::StoreHint(key, entry, targets) => {
                    match key_of(&key).is_some_and(|key| self.holds(n, self.partition(key))) {
                        true => self.nodes[n].shadow.on_applied(&key, &entry),
                        false => self.nodes[n].shadow.on_hint_stored(&key, &entry, &targets),
                    }
                }
                _ => {}
            }),
            PeerMessage::Fetched(fetched) => {
                if let ([PeerRequest::Fetch(name)], Ok(entry)) = (&requests[..], unpack(&fetched.entry)) {
                    // A fallback node may deliver and discard this data at any time, so its response guarantees nothing.
                    if !key_of(name).is_some_and(|key| self.holds(n, self.partition(key))) {
                        return;
                    }
                    let node = &mut self.nodes[n];
                    let known = key_of(name).and_then(|key| self.dots_of_key.get(&key));
                    node.shadow.on_reported(name, entry.dots());
                    node.shadow.on_superseded(
                        name,
                        known.into_iter().flat_map(dots_in).filter(|dot| entry.has_seen(*dot) && !entry.is_live(*dot)),
                    );
                    if let (FetchMode::Full, Some(key)) = (fetched.mode, key_of(name)) {
                        self.record_versions(key, &entry);
                    }
                }
            }
            _ => {}
        }
    }

    pub(super) fn record_receipt(&mut self, n: usize, to: Origin, reply: &Reply) {
        let Some((key, epoch)) = self.key_of_request(to) else { return };
        // Only owners are checked; other peers just relay the coordinator's response.
        if !self.routes_since(epoch, key).all(|route| route.owners().contains(&self.nodes[n].member)) {
            return;
        }
        if !self.relayed_reads.contains(&(n, key)) {
            self.check_unexpired(n, key, reply);
        }
        let Reply::Written(receipt) = reply else { return };
        let member = self.nodes[n].member;
        if receipt.acks.iter().any(|ack| ack.member == member) {
            self.nodes[n].shadow.on_reported(&key_name(key), receipt.dots.iter().copied());
        }
    }

    /// Expiry oracle: a response contains no value that has expired on the responder's clock. Must be called as the response is
    /// sent.
    fn check_unexpired(&mut self, n: usize, key: KeyId, reply: &Reply) {
        let Reply::Found(found) = reply else { return };
        let wall_ms = self.nodes[n].now(self.time).wall_ms;
        let values = self.dots.values(self.partition(key).0, &found.dots);
        self.violations.extend(expiry::check_response(&self.history, (&self.nodes[n].name, wall_ms), key, &values));
    }

    /// Checks each version in a message against the dot oracle and the phantom check of the sibling oracle.
    pub(crate) fn record_versions(&mut self, key: KeyId, entry: &Entry) {
        let partition = self.partition(key);
        for version in entry.live() {
            self.dots_of_key.entry(key).or_default().insert(version.dot);
            match self.dots.record_version(&self.history, partition.0, key, version) {
                Ok(None) => {}
                Ok(Some(value)) => {
                    if let Err(what) = self.history.record_expiry(value, version.expires_at.to_stored()) {
                        self.violations.push(Violation::new("expiry", what));
                    }
                }
                Err(violation) => self.violations.push(violation),
            }
        }
    }

    /// Synchronously fetches a peer's entry for `key`, with its full causal context. Returns `None` if the peer gives no immediate
    /// response, for example because it is down or waiting for its disk.
    pub(crate) fn fetch_entry(&mut self, n: usize, key: &Bytes, mode: FetchMode) -> Option<Entry> {
        // Try each sender: a freshly restarted peer may ignore a member that it knows only from before that member's disk was lost.
        (1..self.nodes.len()).find_map(|next| self.fetch_entry_as((n + next) % self.nodes.len(), n, key, mode))
    }

    /// A peer's hint for `key` and its targets. Returns `None` if the peer is down or waiting for its disk.
    pub(super) fn fetch_hint(&mut self, n: usize, key: &Bytes) -> Option<(Entry, Vec<MemberId>)> {
        let held = self.fetch_entry(n, key, FetchMode::Dots)?;
        Some((held, self.hint_targets(n, key)?))
    }

    /// The members for which peer `n` has a hint of the key. Unlike a fetch, this does not run the peer.
    pub(super) fn hint_targets(&self, n: usize, key: &Bytes) -> Option<Vec<MemberId>> {
        let partition = key_of(key).map(|key| self.partition(key))?;
        Some(self.nodes[n].peer.as_ref()?.store().targets_of_hint(partition, key))
    }

    /// Stops tracking delivered hints after peer `n` receives an acknowledgement from `to`.
    pub(super) fn record_hint_delivery(&mut self, n: usize, to: MemberId) {
        let (mut shadow, mut held) = (std::mem::take(&mut self.nodes[n].shadow), std::mem::take(&mut self.nodes[n].held));
        if let Some(peer) = &self.nodes[n].peer {
            let partition = |key: &Bytes| key_of(key).map(|key| self.partition(key));
            let is_pending =
                |key: &Bytes| partition(key).is_some_and(|partition| peer.store().targets_of_hint(partition, key).contains(&to));
            shadow.on_hint_delivered(to, is_pending);
            held.iter_mut().flat_map(|held| &mut held.requests).for_each(|request| request.mark_delivered(to, is_pending));
        }
        (self.nodes[n].shadow, self.nodes[n].held) = (shadow, held);
    }

    fn fetch_entry_as(&mut self, sender: usize, n: usize, key: &Bytes, mode: FetchMode) -> Option<Entry> {
        let Node { member: from, start, .. } = self.nodes[sender];
        let now = self.nodes[n].now(self.time);
        let fetch = PeerMessage::Fetch(Fetch { operation: AUDIT, key: key.clone(), mode, hash: 0 });
        let mut events = vec![PeerEvent::Message { from, generation: start, message: fetch }];
        let mut answer = None;
        while let Some(mut event) = events.pop() {
            let mut outbox = Vec::new();
            let peer = self.nodes[n].peer.as_mut()?;
            peer.handle_event(now, &mut event, &mut LookupHints::default(), &mut outbox);
            peer.finish_batch(now, &mut outbox);
            for effect in outbox {
                match effect {
                    Effect::Send { message: PeerMessage::Fetched(fetched), .. } if fetched.operation == AUDIT => {
                        answer = Some(unpack(&fetched.entry).unwrap_or_default());
                    }
                    Effect::Disk(job @ (DiskJob::Read(_) | DiskJob::Load(_))) => {
                        let done = self.nodes[n].execute(job);
                        events.push(PeerEvent::Disk(done));
                    }
                    other => self.route(n, other),
                }
            }
        }
        answer
    }
}

fn dots_in(seen: &DotSet) -> impl Iterator<Item = Dot> {
    seen.runs().flat_map(|(actor, intervals)| {
        intervals.iter().flat_map(move |run| (run.first..=run.last).map(move |counter| Dot { actor, counter }))
    })
}
