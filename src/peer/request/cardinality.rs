//! Counts or ranks the members of a collection at the local replica, and has the others confirm that they hold the same state.
//!
//! The request to them is a partial read with the digest of the whole collection. A mismatch is usually a write in flight, so the
//! read is repeated a few times before it fetches and merges the whole key.

use super::Requests;
use super::operation::{ReadParams, ReplyTo, send_reply};
use super::read_mode::ReadMode;
use crate::broken::unless_mutant;
use crate::coordinator::{LocalRead, Merged, Read, Target, read_reply};
use crate::message::{FoundMembers, Lsn, Reply};
use crate::peer::env::Cx;
use crate::peer::replica::{LocalCardinality, Replica};
use crate::vclock::MemberQuery;

const ATTEMPTS_MAX: u8 = 3;

impl Requests {
    /// Ends the partial read that was to confirm `local`.
    pub(super) fn finish_cardinality(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        mut params: ReadParams,
        local: LocalCardinality,
        read: &Read,
        merged: &Merged,
    ) {
        let is_confirmed = unless_mutant!(CountUnconfirmed, read.is_unanimous() && merged.stood_in == 0, true);

        match &mut params.mode {
            _ if is_confirmed && let ReplyTo::Write(write) = params.to => {
                self.resume_unless_abandoned(cx, replica, params.partition, params.key, write);
            }
            _ if is_confirmed => reply_with_cardinality(cx, &params, local, merged.answered),
            ReadMode::Cardinality { query: MemberQuery::Ranks(query), .. } if query.may_decline => {
                send_reply(cx, params.to, Reply::Diverged { answered: merged.answered }, Lsn(0));
            }
            ReadMode::Cardinality { attempts, .. } if *attempts + 1 < ATTEMPTS_MAX => {
                *attempts += 1;
                let id = self.renumber(cx, params.id);
                self.begin_read(cx, replica, ReadParams { id, ..params });
            }
            _ => self.read_whole(cx, replica, params),
        }
    }
}

/// Replies once the state that was counted is durable. `answered` owners are known to hold it.
pub(super) fn reply_with_cardinality(cx: &mut Cx<'_>, params: &ReadParams, local: LocalCardinality, answered: u8) {
    let LocalCardinality { report, sample: LocalRead { entry, .. }, after } = local;
    let merged = Merged { entry, answered, agreed: answered, stood_in: 0, behind: Vec::new() };
    let reply = match read_reply(&merged, &params.key, Target::Sample(None), cx.now.wall_ms, params.last_writer_wins) {
        Reply::Found(sample) => Reply::Members(Box::new(FoundMembers { sample, report })),
        missing => missing,
    };
    send_reply(cx, params.to, reply, after);
}
