//! End-of-round checks: wait for convergence, read every replica, run the oracles.

use super::injector::Injector;
use super::workload::Workload;
use crate::chaos::checker::{FinalState, check_history_with, check_listing};
use crate::chaos::cluster::name;
use crate::chaos::partition::{HEALTHY_DEADLINE_MS, convergence_blocker, delivery_blocker, for_each};
use crate::chaos::recorder::Recorder;
use crate::chaos::{counter, wait_until};
use crate::history::{KeyId, Values};
use crate::oracle::Violation;
use crate::rng::SimRng;
use henge::message::{MemberId, Quorum, Status, ViewState};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Final values of keys that are no longer written.
pub type FinalValues = BTreeMap<KeyId, Values>;

/// Delay before the first link reset; each later delay is 1.5 times the last. Reconnecting triggers anti-entropy at once, instead
/// of leaving differences to the one-minute round.
const FIRST_RESET_DELAY: Duration = Duration::from_millis(1_500);
/// Settled keys sampled per round.
const SETTLED_SAMPLE_SIZE: usize = 24;

/// The result of checking a round.
#[derive(Clone, Default, Debug)]
pub struct RoundResult {
    /// Oracle violations.
    pub violations: Vec<Violation>,
    /// Live values by key.
    pub live: FinalValues,
    /// Time to converge, and the last condition waited for.
    pub waited_for: String,
}

/// Heals the cluster, waits for convergence, and checks the history of `keys`. Reads are checked from index `first_read` on.
///
/// # Errors
/// The cluster does not converge or respond.
pub async fn check_round(
    injector: &Injector<'_>,
    workload: &Workload,
    (keys, settled): (&[KeyId], &FinalValues),
    first_read: usize,
    rng: &mut SimRng,
) -> Result<RoundResult, String> {
    let waited_for = converge(injector).await?;
    // No earlier request can take effect after this point.
    injector.shared_history.mark_quiescent();

    let mut final_state = read_local_copies(injector, workload, keys).await?;
    let reader = &workload.recorders[*rng.pick(&injector.members())].reconnected().await?;
    for (key, live) in read_all_copies(reader, keys).await? {
        final_state.record(format!("{} with R=All", name(reader.peer)), key, live);
    }
    let mut violations = check_history_with(
        injector.allowances,
        &injector.shared_history.lock().history,
        first_read,
        &final_state,
        injector.shared_history.replicas(),
    );
    violations.extend(injector.shared_history.lock().violations.iter().cloned());
    let live: FinalValues = final_state.states.iter().filter_map(|(key, states)| Some((*key, states.first()?.1.clone()))).collect();
    violations.extend(check_settled_keys(reader, settled, rng).await?);
    let mut listing = reader.list(HEALTHY_DEADLINE_MS).await.ok_or_else(|| reader.explain("cannot scan after healing"))?;
    listing.retain(|key| *key != counter::KEY);
    let mut all = FinalState::default();
    for (key, live) in settled.iter().chain(&live) {
        all.record(String::new(), *key, live.clone());
    }
    violations.extend(check_listing(&name(reader.peer), &listing, &all));
    Ok(RoundResult { violations, live, waited_for })
}

/// Heals the cluster, and waits until its replicas agree. Returns the time that took, and the last condition waited for.
pub(in crate::chaos) async fn converge(injector: &Injector<'_>) -> Result<String, String> {
    injector.heal().await?;
    let healed = Instant::now();
    wait_for_members(injector, "all hints to be delivered after healing", delivery_blocker).await?;

    // Two replicas that agreed may differ again once one of them gets a hint, so only the exchanges from now on count.
    let delivered = Instant::now();
    injector.cluster.link_faults().reset();
    let members: Vec<MemberId> =
        (0..injector.cluster.len()).filter_map(|peer| injector.shared_history.member(&name(peer))).collect();
    let exchange_blocker = |status: &Status| convergence_blocker(status, &members, delivered.elapsed());
    let blocker = wait_for_members(injector, "all peers to be in sync after healing", exchange_blocker).await?;
    Ok(format!("{:.1} s, {blocker}", healed.elapsed().as_secs_f64()))
}

/// Waits until no member has a blocker, and returns the last one.
async fn wait_for_members(
    injector: &Injector<'_>,
    condition: &str,
    blocker_of: impl Fn(&Status) -> Option<String>,
) -> Result<String, String> {
    let mut blocker = String::new();
    let mut pause = FIRST_RESET_DELAY;
    let mut next_reset = Instant::now() + pause;
    let result = wait_until(condition, async || {
        for peer in injector.members() {
            let Some(status) = injector.cluster.status(peer).await else {
                blocker = format!("{} does not respond to status requests", name(peer));
                return None;
            };
            if let Some(reason) = blocker_of(&status) {
                blocker = reason;
                if Instant::now() >= next_reset {
                    injector.cluster.link_faults().reset();
                    pause = pause * 3 / 2;
                    next_reset = Instant::now() + pause;
                }
                return None;
            }
        }
        Some(())
    });
    match result.await {
        Ok(()) => Ok(blocker),
        Err(error) => Err(format!("{error}; last blocker: {blocker}")),
    }
}

/// Waits until every member takes all others for live, so that none uses a fallback node.
pub(in crate::chaos) async fn wait_for_links(injector: &Injector<'_>) -> Result<(), String> {
    let members = injector.members();
    wait_until("links between all members", async || {
        for peer in &members {
            let status = injector.cluster.status(*peer).await?;
            let is_linked = status.links.iter().filter(|link| link.up).count() == members.len() - 1;
            (is_linked && status.gossip.others.iter().all(|view| view.state == ViewState::Alive)).then_some(())?;
        }
        Some(())
    })
    .await
}

/// Reads each owner's local copy. R=1 reads trigger no read repair.
async fn read_local_copies(injector: &Injector<'_>, workload: &Workload, keys: &[KeyId]) -> Result<FinalState, String> {
    let mut final_state = FinalState::default();
    for peer in injector.members() {
        let recorder = &workload.recorders[peer].reconnected().await?;
        let observer = name(recorder.peer);
        let own: Vec<KeyId> = keys.iter().copied().filter(|key| injector.shared_history.is_owner(*key, &observer)).collect();
        for (key, live) in read_keys(recorder, &own, Quorum::Exactly(1)).await? {
            final_state.record(observer.clone(), key, live);
        }
    }
    Ok(final_state)
}

async fn read_all_copies(reader: &Recorder, keys: &[KeyId]) -> Result<Vec<(KeyId, Values)>, String> {
    read_keys(reader, keys, Quorum::All).await
}

async fn read_keys(recorder: &Recorder, keys: &[KeyId], r: Quorum) -> Result<Vec<(KeyId, Values)>, String> {
    let result = for_each(keys, |key| {
        let recorder = recorder.clone();
        async move { recorder.read(key, r, HEALTHY_DEADLINE_MS).await }
    });
    let answer = |(key, result): (KeyId, Option<crate::chaos::recorder::ReadResult>)| match result {
        Some(result) => Ok((key, result.live)),
        None => Err(recorder.explain(&format!("cannot read key {} after healing", key.0))),
    };
    result.await.into_iter().map(answer).collect()
}

/// Reads a sample of keys settled in earlier rounds with R=all and checks that they are unchanged.
async fn check_settled_keys(reader: &Recorder, settled: &FinalValues, rng: &mut SimRng) -> Result<Vec<Violation>, String> {
    let all: Vec<KeyId> = settled.keys().copied().collect();
    let sample: Vec<KeyId> = (0..SETTLED_SAMPLE_SIZE.min(all.len())).map(|_| *rng.pick(&all)).collect();
    let mut violations = Vec::new();
    for (key, live) in read_all_copies(reader, &sample).await? {
        let expected = &settled[&key];
        let (lost, resurrected): (Vec<_>, Vec<_>) = (expected.difference(&live).collect(), live.difference(expected).collect());
        if !lost.is_empty() {
            violations.push(Violation::new(
                "lost-write",
                format!("LOST {lost:?} of key {}, not written since an earlier round; remaining: {live:?}", key.0),
            ));
        }
        if !resurrected.is_empty() {
            violations.push(Violation::new(
                "resurrection",
                format!("{resurrected:?} of key {} reappeared, absent since an earlier round", key.0),
            ));
        }
    }
    Ok(violations)
}
