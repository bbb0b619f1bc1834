//! Operations on [sorted sets](crate::vclock::sorted).

use super::evaluation::Evaluation;
use super::members::{self, added};
use super::view::KeyView;
use crate::message::operation::{OperationError, Outcome, ScoreOptions};
use crate::vclock::sorted::Score;
use crate::vclock::{KeyType, Path, Value, element_member, json_text};
use bytes::Bytes;
use std::collections::BTreeMap;

type Scores = BTreeMap<Bytes, Score>;

pub(super) fn set(key: &KeyView<'_>, scores: &Scores) -> Result<Evaluation, OperationError> {
    write(scores, added(scores.keys(), key.scored()?))
}

pub(super) fn set_if(key: &KeyView<'_>, options: ScoreOptions, members: &[(Bytes, Score)]) -> Result<Evaluation, OperationError> {
    let stored = scores_in(key.at(&Path::ROOT)?.value())?;
    let (changed, outcome) = decide_all(options, members, |name| stored.get(name).copied())?;
    if changed.is_empty() { Ok(Evaluation::unchanged(outcome)) } else { write(&changed, outcome) }
}

/// The scores that a ZADD changes, and its outcome.
pub(super) fn decide_all(
    options: ScoreOptions,
    members: &[(Bytes, Score)],
    stored: impl Fn(&Bytes) -> Option<Score>,
) -> Result<(Scores, Outcome), OperationError> {
    let mut changed = Scores::new();
    let mut count = 0;
    let mut decided = None;

    for (name, score) in members {
        let old = changed.get(name).copied().or_else(|| stored(name));
        decided = decide(options, old, *score)?;
        if let Some(new) = decided.filter(|new| Some(*new) != old) {
            count += i128::from(old.is_none() || options.counts_changed);
            changed.insert(name.clone(), new);
        }
    }

    let outcome = if options.increments { decided.map_or(Outcome::Unmet, Outcome::Score) } else { Outcome::Number(count) };
    Ok((changed, outcome))
}

/// The new score of a member; `None` if a condition is false.
fn decide(options: ScoreOptions, old: Option<Score>, given: Score) -> Result<Option<Score>, OperationError> {
    let Some(old) = old else { return Ok((!options.only_existing).then_some(given)) };
    if options.only_new {
        return Ok(None);
    }

    let new = if options.increments { Score::new(old.get() + given.get()).ok_or(OperationError::NotAScore)? } else { given };
    let is_refused = (options.only_greater && new <= old) || (options.only_less && new >= old);
    Ok((!is_refused).then_some(new))
}

fn write(scores: &Scores, outcome: Outcome) -> Result<Evaluation, OperationError> {
    members::set(scores.iter().map(|(name, score)| (name, score.to_json().into())), outcome)
}

/// A missing key has no members. Those that another kind of write has added to a sorted set are left out.
pub(crate) fn scores_in(value: Option<&Value>) -> Result<Scores, OperationError> {
    let Some(value) = value else { return Ok(Scores::new()) };
    let Value::Json(json) = value else { return Err(OperationError::WrongType) };
    let members = json_text::members(json).ok_or(OperationError::WrongType)?;

    let scores = members.iter().filter_map(|(name, json)| Some((element_member(name), Score::from_json(json.as_bytes())?)));
    let scores = Scores::from_iter(scores);
    let has_only_strings = members.values().all(|json| json.starts_with('"'));
    let key_type = KeyType::of_object(members.len(), scores.len(), has_only_strings);
    if key_type.has_scores() { Ok(scores) } else { Err(OperationError::WrongType) }
}
