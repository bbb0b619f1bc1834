//! Turns the merged state of a key into the result that a read asked for.

use super::feed::finish_feed_read;
use super::operation::{ReplyTo, send_reply};
use super::read_mode::ReadMode;
use crate::coordinator::{Merged, Target, read_answer, read_reply, snapshot_reply};
use crate::message::Lsn;
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::vclock::Path;
use bytes::Bytes;

pub(super) struct ReadReply<'a> {
    pub key: &'a Bytes,
    pub path: &'a Path,
    pub mode: &'a ReadMode,
    pub last_writer_wins: bool,
    pub wants_context: bool,
    /// True if only a selection of the key was read.
    pub is_partial: bool,
}

impl ReadReply<'_> {
    pub fn send(&self, cx: &mut Cx<'_>, replica: &Replica, to: ReplyTo, merged: &Merged) {
        if let ReplyTo::Feed(feed) = to {
            return finish_feed_read(cx, replica, feed, self, merged);
        }

        let signing_keys = self.wants_context.then(|| cx.cluster.signing_keys());
        let target = match *self.mode {
            ReadMode::Value | ReadMode::Prior(_) => Target::Path(self.path, signing_keys),
            ReadMode::Sample(_) | ReadMode::Cardinality { .. } => Target::Sample(signing_keys.filter(|_| !self.is_partial)),
            ReadMode::Snapshot { bytes_max } => {
                let reply = snapshot_reply(merged, cx.now.wall_ms, bytes_max).reporting_clients(cx.stats.has_clients(cx.now));
                send_reply(cx, to, reply, Lsn(0));
                return;
            }
        };

        if let ReplyTo::Update(id) = to {
            cx.outgoing.answers.push(Lsn(0), (id, read_answer(merged, self.key, target, cx.now.wall_ms)));
        } else {
            send_reply(cx, to, read_reply(merged, self.key, target, cx.now.wall_ms, self.last_writer_wins), Lsn(0));
        }
    }
}
