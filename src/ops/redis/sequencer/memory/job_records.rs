//! Recognizes a write as the record of a popped job. A worker drops its job if that write is refused.
//!
//! Celery records a job through another connection than the one that has popped it, so only the contents can tell.

use crate::serial::{Dataset, Effect, HoldId, KeyChange, Popped};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

/// The lengths of a job's id, such as a UUID. A shorter word could occur in a job by chance.
const ID_BYTES: RangeInclusive<usize> = 16..=128;
/// A record is short, so only this many words of a write are compared with the jobs.
const WORDS_MAX: usize = 16;
/// A value is searched for a job only if it is at most this much longer, since every refused write searches for every held job.
const ENVELOPE_BYTES_MAX: usize = 64 << 10;

/// The holds with an element that these effects store whole, even inside a longer value, or by its id if `accepts_id` is true.
pub(in crate::ops::redis::sequencer) fn recorded_holds(dataset: &Dataset, effects: &[Effect], accepts_id: bool) -> Vec<HoldId> {
    let names = Vec::from_iter(effects.iter().flat_map(added_names).take(WORDS_MAX));
    let values = Vec::from_iter(effects.iter().flat_map(added_values).take(WORDS_MAX));
    let is_stored_whole = |job: &Bytes| {
        if job.len() < *ID_BYTES.start() {
            false
        } else if is_bare_id(job) {
            // A longer value with the id is usually the job's result.
            values.contains(&job)
        } else {
            values.iter().any(|value| wraps(value, job))
        }
    };
    let is_name = |job: &Bytes| accepts_id && job.len() >= *ID_BYTES.start() && names.contains(&job);

    // A write to the queue itself adds a new job, which may be equal to a held one.
    let written_keys = BTreeSet::from_iter(effects.iter().flat_map(Effect::keys));
    let holds = Vec::from_iter(dataset.holds().iter().filter(|(_, hold)| !written_keys.contains(&hold.key)));
    let holds_with =
        |matches: &dyn Fn(&Bytes) -> bool| Vec::from_iter(holds.iter().filter(|(_, hold)| has_job(&hold.popped, matches)));

    let mut recorded = holds_with(&|job| is_stored_whole(job) || is_name(job));
    if accepts_id {
        for name in &names {
            // A word that different jobs have, such as the name of their task, is no id.
            let holds = holds_with(&|job| has_id(job, name) || has_id(name, job));
            if holds.iter().all(|(_, hold)| hold.popped == holds[0].1.popped) {
                recorded.extend(holds);
            }
        }
    }
    recorded.into_iter().map(|(id, _)| *id).collect()
}

fn has_job(popped: &Popped, matches: &dyn Fn(&Bytes) -> bool) -> bool {
    match popped {
        Popped::Elements(_, jobs) | Popped::SetMembers(jobs) => jobs.iter().any(matches),
        Popped::Members(jobs) => jobs.iter().any(|job| matches(&job.name)),
    }
}

fn is_bare_id(job: &[u8]) -> bool {
    ID_BYTES.contains(&job.len()) && job.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_:.".contains(byte))
}

fn wraps(value: &[u8], job: &[u8]) -> bool {
    (job.len()..=job.len() + ENVELOPE_BYTES_MAX).contains(&value.len()) && memchr::memmem::find(value, job).is_some()
}

pub(super) fn has_id(text: &[u8], id: &[u8]) -> bool {
    ID_BYTES.contains(&id.len()) && memchr::memmem::find(text, id).is_some()
}

pub(super) fn added_names(effect: &Effect) -> Vec<&Bytes> {
    match effect {
        Effect::Key(_, KeyChange::SetFields(fields)) => fields.iter().map(|(name, _)| name).collect(),
        Effect::Key(_, KeyChange::SetScores(members)) => members.iter().map(|member| &member.name).collect(),
        Effect::Key(_, KeyChange::AddMembers(members)) => members.iter().collect(),
        _ => Vec::new(),
    }
}

fn added_values(effect: &Effect) -> Vec<&Bytes> {
    match effect {
        Effect::Key(_, KeyChange::SetFields(fields)) => fields.iter().map(|(_, value)| value).collect(),
        Effect::Key(_, KeyChange::Insert { elements, .. }) => elements.iter().collect(),
        Effect::Key(_, KeyChange::Put(value)) => vec![value],
        _ => Vec::new(),
    }
}
