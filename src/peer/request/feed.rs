//! The reads of the change feed. They are never forwarded, because the feed needs the hash of the merged entry.

use super::Requests;
use super::admit::{check_clock, deadline, unconfirmed};
use super::operation::{ReadParams, ReplyTo};
use super::read_mode::ReadMode;
use super::read_reply::ReadReply;
use crate::broken::{mutant, unless_mutant};
use crate::coordinator::{Merged, Target, read_reply, snapshot_reply};
use crate::message::changes::ChangesRequest;
use crate::message::{Failure, Found, Reply};
use crate::peer::env::Cx;
use crate::peer::outgoing::{FeedId, FeedRead, FeedValue};
use crate::peer::replica::Replica;
use crate::storage::LookupHint;
use crate::vclock::{Entry, Path, tagged};
use bytes::Bytes;

impl Requests {
    /// Fails unless this peer can coordinate a feed's comparisons and reads.
    pub fn check_feed(&self, cx: &Cx<'_>, replica: &Replica) -> Result<(), Failure> {
        self.check_serving(cx.cluster, replica)?;
        if !cx.cluster.is_confirmed() {
            return Err(unconfirmed(cx.cluster));
        }
        if cx.cluster.has_wrong_clock() && replica.store().expiring_keys() > 0 {
            check_clock(cx, "tell which keys have expired")?;
        }
        Ok(())
    }

    /// Starts a strict majority read. One [`FeedRead`] follows.
    pub fn read_for_feed(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, feed: FeedId, key: Bytes, request: &ChangesRequest) {
        let partition = cx.cluster.partition_of(&key);
        let params = ReadParams {
            id: cx.next_operation_id(),
            to: ReplyTo::Feed(feed),
            deadline_ms: deadline(cx.now, 0),
            partition,
            key,
            r: cx.cluster.owners_of(partition).len() / 2 + 1,
            is_strict: true,
            must_see: None,
            path: Path::ROOT,
            mode: if request.takes_snapshots { ReadMode::Snapshot { bytes_max: u32::MAX } } else { ReadMode::Value },
            last_writer_wins: request.last_writer_wins,
            wants_context: true,
            precedes_write: false,
        };
        self.read(cx, replica, params, LookupHint::default());
    }
}

/// Ends a read that has found a document whose record a majority has. `hash` is that of the record.
pub(super) fn finish_feed_document(cx: &mut Cx<'_>, feed: FeedId, key: &Bytes, reply: Reply, hash: u64) {
    // A collection has a second hash only while it changes. The key is then announced again.
    let value = FeedValue { key: key.clone(), found: found_in(reply), hashes: [hash; 2] };
    cx.outgoing.feed_reads.push(FeedRead { feed, value: Some(value) });
}

pub(super) fn finish_feed_read(cx: &mut Cx<'_>, replica: &Replica, feed: FeedId, read: &ReadReply<'_>, merged: &Merged) {
    // Expiry changes no hash, so a live value that a fast clock has hidden would never be delivered.
    let expiries = merged.entry.expiries();
    let hides_values = merged.entry.live().iter().any(|version| expiries.has_expired(version, cx.now.wall_ms));
    if unless_mutant!(FeedTrustsOwnClock, hides_values, false) && cx.checked_time().is_none() {
        return cx.outgoing.feed_reads.push(FeedRead { feed, value: None });
    }

    let key = read.key;
    let wall_ms = cx.now.wall_ms;
    let found = if let ReadMode::Snapshot { bytes_max } = *read.mode {
        found_in(snapshot_reply(merged, wall_ms, bytes_max).reporting_clients(cx.stats.has_clients(cx.now)))
    } else {
        let target = Target::Path(&Path::ROOT, Some(cx.cluster.signing_keys()));
        let found = found_in(read_reply(merged, key, target, wall_ms, read.last_writer_wins));
        found.map(|found| with_first_expiry(found, &merged.entry, wall_ms))
    };
    let value = FeedValue { key: key.clone(), found, hashes: replica.store().hashes_of(key, &merged.entry) };
    cx.outgoing.feed_reads.push(FeedRead { feed, value: Some(value) });
}

fn found_in(reply: Reply) -> Option<Found> {
    if let Reply::Found(found) = reply { Some(found) } else { None }
}

/// The ETag also changes when a version ends that the value does not show, such as an equal sibling or a former deadline.
fn with_first_expiry(found: Found, entry: &Entry, wall_ms: u64) -> Found {
    mutant!(HiddenExpiryUnreported, return found);
    let expiries = entry.expiries();
    let pending = tagged(entry.live()).map(|version| expiries.of(version)).filter(|expires_at| !expires_at.has_passed(wall_ms));
    Found { expiry_ms: pending.fold(found.expires_at(), Ord::min).to_stored(), ..found }
}
