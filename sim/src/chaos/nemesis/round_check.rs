//! End-of-round checks: wait for convergence, read every replica, run the oracles.

use super::injector::Stage;
use super::workload::Crowd;
use crate::chaos::checker::{Aftermath, judge_after, judge_listing};
use crate::chaos::cluster::name;
use crate::chaos::partition::{CALM_DEADLINE_MS, for_each, patiently, unrest_of};
use crate::chaos::recorder::Witness;
use crate::chaos::until;
use crate::dice::Dice;
use crate::history::{KeyId, Values};
use crate::oracle::Violation;
use henge::message::Quorum;
use henge::ring::MemberId;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Final values of keys that are no longer written.
pub type Settled = BTreeMap<KeyId, Values>;

/// Attempts to make the owners converge by triggering anti-entropy.
const TRIES: usize = 4;
/// Delay before the first link reset; each later delay is 1.5 times the last. Reconnecting triggers anti-entropy at once, instead
/// of leaving differences to the one-minute round.
const NUDGE_FIRST: Duration = Duration::from_millis(1_500);
/// Settled keys sampled per round.
const SETTLED_ASKED: usize = 24;

/// The result of checking a round.
#[derive(Clone, Default, Debug)]
pub struct Judged {
    /// Oracle violations.
    pub violations: Vec<Violation>,
    /// Live values by key.
    pub live: Settled,
    /// Time to converge, and the last condition waited for.
    pub waited_for: String,
}

/// Heals the cluster, waits for convergence, and checks the history of `keys`. Reads are checked from index `first_read` on.
///
/// # Errors
/// The cluster does not converge or respond.
pub async fn judge_round(
    stage: &Stage<'_>,
    crowd: &Crowd,
    (keys, settled): (&[KeyId], &Settled),
    first_read: usize,
    dice: &mut Dice,
) -> Result<Judged, String> {
    let mut aftermath = Aftermath::default();
    let mut waited_for = Vec::new();
    for _ in 0..TRIES {
        stage.heal().await?;
        waited_for.push(at_rest(stage).await?);
        // No earlier request can take effect after this point.
        stage.story.is_quiet();
        aftermath = own_copies(stage, crowd, keys).await?;
        if aftermath.is_agreed() {
            break;
        }
    }
    let one = &crowd.witnesses[dice.below(stage.cluster.len() as u64) as usize];
    for (key, live) in all_copies(one, keys).await? {
        aftermath.note(format!("{} of all copies", name(one.peer)), key, live);
    }
    let mut violations = judge_after(stage.trouble, &stage.story.told().history, first_read, &aftermath, stage.story.replicas());
    violations.extend(stage.story.told().violations.iter().cloned());
    let live: Settled = aftermath.states.iter().filter_map(|(key, states)| Some((*key, states.first()?.1.clone()))).collect();
    violations.extend(settled_stay(one, settled, dice).await?);
    let listing =
        patiently(|| one.list(CALM_DEADLINE_MS)).await.ok_or_else(|| format!("{} does not list its keys", name(one.peer)))?;
    let mut all = Aftermath::default();
    for (key, live) in settled.iter().chain(&live) {
        all.note(String::new(), *key, live.clone());
    }
    violations.extend(judge_listing(&name(one.peer), &listing, &all));
    Ok(Judged { violations, live, waited_for: waited_for.join("; then ") })
}

/// Waits until no hints remain and a fresh anti-entropy exchange has found every pair of peers in sync.
async fn at_rest(stage: &Stage<'_>) -> Result<String, String> {
    let (healed, count) = (Instant::now(), stage.cluster.len());
    let members: Vec<MemberId> = (0..count).filter_map(|peer| stage.story.member(&name(peer))).collect();
    let mut unrest = String::new();
    let (mut nudge, mut pause) = (healed + NUDGE_FIRST, NUDGE_FIRST);
    let rest = until("no hints left, and all peers in step after healing", async || {
        for peer in 0..count {
            let Some(status) = stage.cluster.status(peer).await else {
                unrest = format!("{} does not say how it is", name(peer));
                return None;
            };
            if let Some(what) = unrest_of(&status, &members, healed.elapsed()) {
                unrest = what;
                if Instant::now() >= nudge {
                    stage.cluster.cuts().reset();
                    pause = pause * 3 / 2;
                    nudge = Instant::now() + pause;
                }
                return None;
            }
        }
        Some(())
    });
    match rest.await {
        Ok(()) => Ok(format!("{:.1} s, {unrest}", healed.elapsed().as_secs_f64())),
        Err(error) => Err(format!("{error}; last of all {unrest}")),
    }
}

/// Reads each owner's local copy. R=1 reads trigger no read repair.
async fn own_copies(stage: &Stage<'_>, crowd: &Crowd, keys: &[KeyId]) -> Result<Aftermath, String> {
    let mut aftermath = Aftermath::default();
    for witness in &crowd.witnesses[..stage.cluster.len()] {
        let who = name(witness.peer);
        let own: Vec<KeyId> = keys.iter().copied().filter(|key| stage.story.is_owner(*key, &who)).collect();
        for (key, live) in ask(witness, &own, Quorum::Exactly(1)).await? {
            aftermath.note(who.clone(), key, live);
        }
    }
    Ok(aftermath)
}

async fn all_copies(one: &Witness, keys: &[KeyId]) -> Result<Vec<(KeyId, Values)>, String> {
    ask(one, keys, Quorum::All).await
}

async fn ask(witness: &Witness, keys: &[KeyId], r: Quorum) -> Result<Vec<(KeyId, Values)>, String> {
    let seen = for_each(keys, |key| {
        let witness = witness.clone();
        async move { patiently(|| witness.read(key, r, CALM_DEADLINE_MS)).await }
    });
    let answer = |(key, seen): (KeyId, Option<crate::chaos::recorder::Seen>)| match seen {
        Some(seen) => Ok((key, seen.live)),
        None => Err(format!("{} does not answer for key {} after healing", name(witness.peer), key.0)),
    };
    seen.await.into_iter().map(answer).collect()
}

/// Reads a sample of keys settled in earlier rounds with R=all and checks that they are unchanged.
async fn settled_stay(one: &Witness, settled: &Settled, dice: &mut Dice) -> Result<Vec<Violation>, String> {
    let all: Vec<KeyId> = settled.keys().copied().collect();
    let some: Vec<KeyId> = (0..SETTLED_ASKED.min(all.len())).map(|_| *dice.pick(&all)).collect();
    let mut violations = Vec::new();
    for (key, live) in all_copies(one, &some).await? {
        let was = &settled[&key];
        let (gone, new): (Vec<_>, Vec<_>) = (was.difference(&live).collect(), live.difference(was).collect());
        if !gone.is_empty() {
            violations.push(Violation::new(
                "a",
                format!("LOST {gone:?} of key {}, at rest since an earlier round; left {live:?}", key.0),
            ));
        }
        if !new.is_empty() {
            violations
                .push(Violation::new("b: resurrected", format!("{new:?} of key {} is back, gone since an earlier round", key.0)));
        }
    }
    Ok(violations)
}
