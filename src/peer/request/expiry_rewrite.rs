//! Prepares the new expiry of a large collection, which rewrites every version, in steps. It is not used once the cluster
//! requires protocol 6.
//!
//! The write holds its key meanwhile. If the collection changes nevertheless or leaves the cache, or the write is unusual in any
//! way, it is prepared in one step like any other.

use super::operation::PendingWrite;
use super::prepare::as_view;
use crate::coordinator::{Draft, Intent, Planner, ReadFilter};
use crate::message::Manifest;
use crate::peer::env::Cx;
use crate::peer::replica::{Blocked, Replica};
use crate::storage::Slice;
use crate::vclock::Path;

/// The progress of such a write.
#[derive(Debug)]
pub(in crate::peer) struct ExpiryRewrite {
    /// The digest of the collection at the first step.
    digest: u64,
    stage: Stage,
}

#[derive(Default, Debug)]
enum Stage {
    /// No step has been taken, and there is no digest yet.
    Queued,
    /// The draft for the versions before this path.
    Drafting(Box<Draft>, Path),
    Encoding(Box<Planner>),
    #[default]
    Abandoned,
}

/// Takes a step. After the last, returns the write, which lacks only its dots. `None` if it is not prepared in steps.
pub(super) fn rewrite_in_steps(
    cx: &mut Cx<'_>,
    replica: &mut Replica,
    pending: &mut PendingWrite,
) -> Result<Option<Box<Planner>>, Blocked> {
    let partition = pending.partition;
    let is_plain = pending.signed.is_none() && pending.first_attempt.is_none() && cx.cluster.is_holder(partition);
    let is_rewrite = matches!(pending.intent, Intent::Expire { .. }) && !cx.cluster.has_lives();
    if !is_rewrite || !is_plain || (1..=cx.now.wall_ms).contains(&pending.expiry_ms) {
        return Ok(None);
    }

    let current = replica.store().collection_digest(partition, &pending.key);
    let progress = pending.expiry_rewrite.as_mut().map(|rewrite| (rewrite.digest, std::mem::take(&mut rewrite.stage)));
    let (drafted, from) = match progress {
        None if !replica.store_mut().exceeds_one_step(partition, &pending.key)? => return Ok(None),
        None => return pending.continue_with(0, Stage::Queued),
        Some((_, Stage::Queued)) => (None, Path::ROOT),
        Some((digest, Stage::Drafting(draft, from))) if current == Some(digest) => (Some(draft), from),
        Some((digest, Stage::Encoding(mut planner))) if current == Some(digest) => {
            let is_done = planner.advance(replica.store().step_budget());
            return if is_done { Ok(Some(planner)) } else { pending.continue_with(digest, Stage::Encoding(planner)) };
        }
        // The collection has changed or left the cache since the first step, or an earlier step gave up.
        Some(_) => return Ok(None),
    };

    let Some(Slice { entry, next, digest }) = replica.store_mut().read_slice(partition, &pending.key, &from) else {
        return Ok(None);
    };
    let is_visible = ReadFilter { path: Path::ROOT, wall_ms: cx.now.wall_ms }.any_visible(&entry);
    if !(is_visible || (drafted.is_some() && entry.has_only_key_expiries()))
        || entry.has_lives()
        || entry.live().iter().any(|version| Manifest::stored_in(version).is_some())
    {
        return Ok(None);
    }

    let draft = match (drafted, pending.intent.draft(as_view(cx, replica, &entry, partition), None)) {
        (None, Ok(first)) => Box::new(first),
        (Some(mut draft), Ok(more)) => {
            draft.append(more);
            draft
        }
        _ => return Ok(None),
    };

    match next {
        Some(from) => pending.continue_with(digest, Stage::Drafting(draft, from)),
        None => match draft.into_planner(cx.clock.issue(cx.now.wall_ms), pending.expiry_ms) {
            Some(planner) => pending.continue_with(digest, Stage::Encoding(Box::new(planner))),
            None => Ok(None),
        },
    }
}

impl PendingWrite {
    fn continue_with<T>(&mut self, digest: u64, stage: Stage) -> Result<T, Blocked> {
        self.expiry_rewrite = Some(Box::new(ExpiryRewrite { digest, stage }));
        Err(Blocked::Unfinished(None))
    }
}
