//! The messages with which peers keep each other's copies warm. They may be lost, and no guarantee depends on them.

use crate::message::channel::{ChannelCall, Published};
use crate::message::{DatabaseId, INTERNAL_PREFIX};
use crate::ops::redis::backend::RedisBackend;
use crate::serial::{self, Head, HoldId, Snapshot};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
pub(super) struct Notice {
    pub database: usize,
    /// The head of the sender's copy.
    pub head: Head,
    /// The entry at that position, if the sender has just committed it as a whole record.
    pub entry: Option<Bytes>,
    /// The pops whose replies the sender has delivered.
    pub delivered: Vec<HoldId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub report: Option<Report>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) enum Report {
    /// The snapshot from which the sender cannot reach the head. A peer with a whole copy replaces it.
    Damaged(Snapshot),
    /// The pops whose confirmations wait at the sender. Their timeouts start again.
    Renewed(Vec<HoldId>),
    /// The hashes of cache keys that clients have read at the sender.
    Read(Bytes),
    Limit(LimitReport),
}

/// The memory that all serial databases may take at one peer.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct LimitReport {
    /// A random id of the peer's process.
    pub sender: u64,
    pub bytes: usize,
    /// The further bytes that workers may use.
    pub overdraft: usize,
}

impl Notice {
    /// A notice that only gives the head of the sender's copy.
    pub fn new(database: DatabaseId, head: Head) -> Notice {
        Notice { database: database.index(), head, entry: None, delivered: Vec::new(), report: None }
    }

    /// A notice that has only a report.
    pub fn of_report(database: DatabaseId, report: Report) -> Notice {
        Notice { report: Some(report), ..Notice::new(database, Head::default()) }
    }
}

/// The channel of notices. Clients can neither publish nor subscribe to it.
pub fn notice_channel() -> Bytes {
    [&INTERNAL_PREFIX[..], b"serial"].concat().into()
}

/// The notices that the peer has yet to take. Dropping their calls would cancel them.
#[derive(Default)]
pub(super) struct Outbox<'a>(Vec<LocalBoxFuture<'a, ()>>);

impl<'a> Outbox<'a> {
    const NOTICES_MAX: usize = DatabaseId::COUNT + 1;

    /// Submits a notice at once, so that it precedes the release of the lock. It is dropped if publishers are held up.
    pub fn send(&mut self, backend: &'a impl RedisBackend, notice: &Notice) {
        if self.0.len() < Self::NOTICES_MAX {
            let messages = vec![Published::new(notice_channel(), serial::encode(notice))];
            // A head comes from the sequencer itself, which it would only wake again.
            let publish = if notice.report.is_some() { ChannelCall::Publish } else { ChannelCall::PublishElsewhere };
            self.0.push(backend.call_channels(publish(messages)).map(drop).boxed_local());
        }
        self.poll();
    }

    pub fn poll(&mut self) {
        self.0.retain_mut(|call| call.now_or_never().is_none());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_notice_with_a_report_has_a_fifth_field() {
        let head = Head { position: 1, digest: 2, weight: 3 };
        let snapshot = Snapshot { head, parts: 4..5, bytes: 6 };
        let cases = [
            (None, "01940093010203c090"),
            (Some(Report::Damaged(snapshot)), "01950093010203c09081a744616d61676564939301020392040506"),
            (Some(Report::Renewed(vec![HoldId { position: 4, number: 5 }])), "01950093010203c09081a752656e6577656491920405"),
            (Some(Report::Read("abcd".into())), "01950093010203c09081a452656164c40461626364"),
            (Some(Report::Limit(LimitReport { sender: 4, bytes: 5, overdraft: 6 })), "01950093010203c09081a54c696d697493040506"),
        ];
        for (report, golden) in cases {
            let encoded = serial::encode(&Notice { report: report.clone(), ..Notice::new(DatabaseId::DEFAULT, head) });
            assert_eq!(format!("{encoded:x}"), golden);
            assert_eq!(serial::decode::<Notice>(&encoded).unwrap().report, report);
        }
    }
}
