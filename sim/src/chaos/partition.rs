//! Network partition scenario: both sides keep serving requests, then the network heals.
//!
//! Two of five peers are cut off from the other three. Both sides overwrite, patch, delete and create overlapping keys, using
//! contexts read before the cut. Every response is recorded. Once hints are delivered and anti-entropy finds no differences,
//! `checker` checks the history.

use super::checker::{FinalState, check_history};
use super::cluster::{Cluster, ClusterConfig, name};
use super::counter::{self, Count};
use super::partition_plan::{Cut, KeyPlan, PEERS, Side, Step};
use super::program::Program;
use super::proxy::Link;
use super::recorder::{Context, Recorder, SharedHistory};
use super::wait_until;
use crate::history::{KeyId, Outcome, ValueId, Values};
use henge::message::{ExchangeStatus, MemberId, Quorum, Status, ViewState};
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Statistics and failures of one run.
#[derive(Clone, Default, Debug)]
pub struct Report {
    /// Writes issued during the cut, as `[left, right]`.
    pub issued: [u64; 2],
    /// Acknowledged writes.
    pub acked: [u64; 2],
    /// Writes with an unknown outcome.
    pub unknown: [u64; 2],
    /// The subset of `unknown` issued after the cut was detected.
    pub unknown_later: [u64; 2],
    /// Writes acknowledged by at least one fallback node.
    pub fallback_writes: u64,
    /// Successful reads before, during and after the cut.
    pub reads: usize,
    /// Outcomes of all counter increments during the cut.
    pub increments: Count,
    /// Keys with siblings after healing.
    pub conflicts: usize,
    /// Deleted keys that stayed deleted.
    pub deleted: usize,
    /// Live keys.
    pub live: usize,
    /// Time from healing until hinted handoff and anti-entropy finished.
    pub healing: Duration,
    /// The last condition that delayed convergence.
    pub waited_for: String,
    /// Violations, and reasons why the run is inconclusive. Empty on success.
    pub failures: Vec<String>,
}

/// The pairs of peers that must start an anti-entropy exchange after healing.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pairs {
    /// Pairs that were cut.
    Cut,
    /// All pairs, which takes a full anti-entropy round.
    All,
}

/// A run of the scenario.
struct Run {
    cluster: Cluster,
    shared_history: SharedHistory,
    recorders: Vec<Recorder>,
    keys: Vec<KeyId>,
    cut: Cut,
}

/// Keys processed concurrently.
const IN_FLIGHT: usize = 24;
/// Short timeout for requests issued before the cut is detected.
const EARLY_DEADLINE_MS: u32 = 1_000;
/// Timeout on a healthy network, where every request must succeed at its first attempt, even on a loaded host.
pub(super) const HEALTHY_DEADLINE_MS: u32 = 60_000;
/// One key in this many is written before the cut is detected.
const EARLY_KEY_STRIDE: u16 = 8;
/// Counter increments per client.
const INCREMENTS: u64 = 200;
/// Minimum fraction of each side's writes that must be acknowledged for the run to be conclusive.
const ACKED_SHARE_MIN: f64 = 0.6;

/// Runs and checks the scenario once with `keys` keys.
///
/// # Errors
/// The run could not be completed. The message names any directory kept for inspection.
pub async fn run(program: &Program, cut: Cut, keys: u16) -> Result<Report, String> {
    run_with(program, ClusterConfig::default(), cut, keys).await
}

/// Like `run`, with a custom cluster configuration such as network namespaces.
///
/// # Errors
/// The run could not be completed. The message names any directory kept for inspection.
pub async fn run_with(program: &Program, config: ClusterConfig, cut: Cut, keys: u16) -> Result<Report, String> {
    let mut cluster = Cluster::form(program, ClusterConfig { peers: PEERS, ..config }).await?;
    let dir = cluster.dir().to_path_buf();
    let ring = fetch_ring(cluster.client_address(0)).await?;
    let shared_history = SharedHistory::new(ring);
    let mut recorders = Vec::new();
    for peer in 0..PEERS {
        recorders.push(Recorder::pinned(peer, cluster.client_address(peer), &shared_history).await?);
    }
    // Keep the directory on any failure from here on.
    cluster.keep_dir();
    let mut run = Run { cluster, shared_history, recorders, keys: (0..keys).map(KeyId).collect(), cut };
    let result = run.execute().await;
    let with_log_path = |reason: String| format!("{reason}; logs and data are kept in {}", dir.display());
    let mut report = result.map_err(with_log_path)?;
    match report.failures.is_empty() {
        true => run.cluster.discard_dir(),
        false => report.failures.push(with_log_path("the run failed".to_string())),
    }
    Ok(report)
}

pub(super) async fn fetch_ring(address: &str) -> Result<std::sync::Arc<henge::message::RingTable>, String> {
    let client = henge::client::Client::connect(&[address.to_string()], henge::client::Options::default()).await;
    let client = client.map_err(|error| error.to_string())?;
    client.ring_table().await.map_err(|failure| format!("cannot fetch the ring: {}", failure.message))
}

impl Run {
    async fn execute(&mut self) -> Result<Report, String> {
        self.load().await?;
        let contexts = self.read_contexts().await;
        let links: Vec<Link> = self.cluster.links().filter(|link| self.cut.severs(*link)).collect();
        let before = self.shared_history.lock().history.writes().len();

        self.cluster.cut(&links).await?;
        let forwarded_bytes: Vec<u64> = links.iter().map(|link| self.cluster.link_faults().forwarded_bytes(*link)).collect();
        let (early_keys, later_keys): (Vec<KeyId>, Vec<KeyId>) = self.keys.iter().copied().partition(is_early);
        let (clients, early_increments) = (&self.recorders, INCREMENTS / EARLY_KEY_STRIDE as u64);
        let (_, early) = tokio::join!(
            self.write_both_sides(&early_keys, &contexts, EARLY_DEADLINE_MS),
            counter::add(clients, early_increments, EARLY_DEADLINE_MS)
        );
        self.wait_for_detection().await?;
        let (_, later) =
            tokio::join!(self.write_both_sides(&later_keys, &contexts, 0), counter::add(clients, INCREMENTS - early_increments, 0));
        let counts: Vec<Count> = early.into_iter().zip(later).map(|(one, other)| one.plus(other)).collect();
        self.read_during_cut().await;
        let forwarded_after: Vec<u64> = links.iter().map(|link| self.cluster.link_faults().forwarded_bytes(*link)).collect();
        let still_cut = match self.cluster.network() {
            Some(network) => network.check().await,
            // Only valid without a router: during a router cut, a proxy may still forward bytes that it read earlier.
            None if forwarded_bytes != forwarded_after => {
                Err(format!("bytes crossed the cut: {forwarded_bytes:?}, then {forwarded_after:?}"))
            }
            None => Ok(()),
        };
        self.cluster.clear_faults().await?;

        let healed = Instant::now();
        let waited_for = self.wait_for_convergence(healed, Pairs::Cut).await?;
        let mut report = Report { healing: healed.elapsed(), waited_for, ..Report::default() };
        let mut final_state = self.read_local_copies(&mut report).await;
        if !final_state.is_agreed() {
            // Peers on the same side can differ if a write reached only one of them. Only the periodic anti-entropy round repairs
            // that.
            report.waited_for = self.wait_for_convergence(healed, Pairs::All).await?;
            report.healing = healed.elapsed();
            final_state = self.read_local_copies(&mut report).await;
        }
        self.read_all_copies(&mut final_state, &mut report).await;
        report.failures.extend(still_cut.err());
        self.count(before, &mut report);
        report.increments = counts.iter().fold(Count::default(), |all, count| all.plus(*count));
        report.failures.extend(counter::check(&self.recorders, &counts).await);
        self.check(&final_state, &mut report);
        report.failures.extend(self.cluster.crashes());
        if report.failures.is_empty() {
            self.tamper(&mut report).await;
        }
        Ok(report)
    }

    /// Negative control: deletes a key, resurrects a value and invents a value without recording the writes. The oracles must
    /// detect all three from the peers' responses.
    async fn tamper(&self, report: &mut Report) {
        let value_of = |key: KeyId| {
            let recorded = self.shared_history.lock();
            recorded.history.of_key(key).flat_map(|write| write.values.first()).map(|(_, value)| *value).next()
        };
        let is_settled = |key: &KeyId| self.shared_history.lock().history.of_key(*key).all(|write| write.is_acked());
        let keys_with =
            |plan: KeyPlan| self.keys.iter().copied().filter(move |key| KeyPlan::for_key(*key) == plan).filter(is_settled);
        let (mut untouched, mut removed) = (keys_with(KeyPlan::Untouched), keys_with(KeyPlan::Removed));
        let (Some(lost), Some(invented), Some(resurrected)) = (untouched.next(), untouched.next(), removed.next()) else {
            return report.failures.push("inconclusive: no keys for the negative control".to_string());
        };
        for (key, value, oracle) in [
            (lost, None, "lost-write"),
            (invented, Some(ValueId(u64::MAX)), "phantom"),
            (resurrected, value_of(resurrected), "resurrection"),
        ] {
            let (writer, reader) = (&self.recorders[Side::Left.peer(key)], &self.recorders[Side::Right.peer(key)]);
            let mut final_state = FinalState::default();
            if !writer.tamper(key, value, HEALTHY_DEADLINE_MS).await {
                report.failures.push(writer.explain(&format!("cannot tamper with key {}", key.0)));
                continue;
            }
            if let Some(result) = reader.read(key, Quorum::All, HEALTHY_DEADLINE_MS).await {
                final_state.record("the negative control".to_string(), key, result.live);
            }
            let violations = check_history(&self.shared_history.lock().history, &final_state, self.shared_history.replicas());
            if !violations.iter().any(|violation| violation.oracle == oracle) {
                report.failures.push(format!("negative control failed: oracle {oracle} missed an injected violation"));
            }
        }
    }

    /// Creates the keys, round-robin across peers.
    async fn load(&self) -> Result<(), String> {
        let keys: Vec<KeyId> = self.keys.iter().copied().filter(|key| KeyPlan::for_key(*key).initial_write().is_some()).collect();
        let created = for_each(&keys, |key| {
            let recorder = self.recorders[usize::from(key.0) % PEERS].clone();
            async move {
                let Some(op) = KeyPlan::for_key(key).initial_write() else { return true };
                recorder.write(key, op, None, HEALTHY_DEADLINE_MS).await.is_some()
            }
        });
        match created.await.values().filter(|is_created| !**is_created).count() {
            0 => Ok(()),
            failed => {
                Err(self.shared_history.explain(&format!("cannot create {failed} of {} keys on a healthy network", keys.len())))
            }
        }
    }

    /// Reads every key on both sides to obtain the contexts used during the cut.
    async fn read_contexts(&self) -> BTreeMap<KeyId, [Option<Context>; 2]> {
        for_each(&self.keys, |key| {
            let [left, right] = [Side::Left, Side::Right].map(|side| self.recorders[side.peer(key)].clone());
            async move {
                [left.read(key, Quorum::Default, 0).await, right.read(key, Quorum::Default, 0).await]
                    .map(|result| Some(result?.context))
            }
        })
        .await
    }

    /// Applies each key's steps on both sides concurrently.
    async fn write_both_sides(&self, keys: &[KeyId], contexts: &BTreeMap<KeyId, [Option<Context>; 2]>, deadline_ms: u32) {
        for_each(keys, |key| {
            let [left, right] = [Side::Left, Side::Right].map(|side| self.recorders[side.peer(key)].clone());
            let [left_context, right_context] = contexts.get(&key).cloned().unwrap_or_default();
            async move {
                tokio::join!(
                    apply_steps(left, key, KeyPlan::steps_for(key, Side::Left), left_context, deadline_ms),
                    apply_steps(right, key, KeyPlan::steps_for(key, Side::Right), right_context, deadline_ms)
                )
            }
        })
        .await;
    }

    /// Waits until every peer has marked the other side dead. A partial cut leaves all peers alive.
    async fn wait_for_detection(&self) -> Result<(), String> {
        if self.cut == Cut::Partial {
            return Ok(());
        }
        wait_until("all peers to mark the other side dead", async || {
            for peer in 0..PEERS {
                let unreachable = (0..PEERS).filter(|other| Side::of_peer(*other) != Side::of_peer(peer)).count();
                let status = self.cluster.status(peer).await?;
                let dead = status.gossip.others.iter().filter(|view| view.state == ViewState::Dead).count();
                (dead == unreachable).then_some(())?;
            }
            Some(())
        })
        .await
    }

    /// Reads every key on both sides. These reads may fail.
    async fn read_during_cut(&self) {
        self.read_contexts().await;
    }

    /// Waits until all peers are linked, alive, free of hints and in sync, and the exchanges of `pairs` started after healing.
    /// Returns the last condition waited for.
    async fn wait_for_convergence(&self, healed: Instant, pairs: Pairs) -> Result<String, String> {
        let needs_fresh_exchange = |peer: usize, other: usize| {
            let link = Link { from: peer, to: other };
            pairs == Pairs::All || self.cut.severs(link) || self.cut.severs(link.reverse())
        };
        let mut blocker = String::new();
        let converged = wait_until("all hints to be delivered and all peers to be in sync after healing", async || {
            for peer in 0..PEERS {
                let fresh_with: Vec<MemberId> = (0..PEERS)
                    .filter(|other| needs_fresh_exchange(peer, *other))
                    .filter_map(|other| self.shared_history.member(&name(other)))
                    .collect();
                let status = self.cluster.status(peer).await?;
                if let Some(reason) = convergence_blocker(&status, &fresh_with, healed.elapsed()) {
                    blocker = reason;
                    return None;
                }
            }
            Some(())
        });
        match converged.await {
            Ok(()) => Ok(blocker),
            Err(error) => Err(format!("{error}; last blocker: {blocker}")),
        }
    }

    /// Reads each owner's local copy. R=1 reads trigger no read repair.
    async fn read_local_copies(&self, report: &mut Report) -> FinalState {
        let mut final_state = FinalState::default();
        for recorder in &self.recorders {
            let is_owner = |key: &KeyId| self.shared_history.is_owner(*key, &name(recorder.peer));
            let keys: Vec<KeyId> = self.keys.iter().copied().filter(is_owner).collect();
            self.read_keys(recorder, &keys, Quorum::Exactly(1), &mut final_state, report).await;
        }
        final_state
    }

    /// Reads every key through every peer with R=all, then scans through every peer.
    async fn read_all_copies(&self, final_state: &mut FinalState, report: &mut Report) {
        for recorder in &self.recorders {
            self.read_keys(recorder, &self.keys, Quorum::All, final_state, report).await;
        }
        for recorder in &self.recorders {
            match recorder.list(HEALTHY_DEADLINE_MS).await {
                Some(mut keys) => {
                    match keys.iter().position(|key| *key == counter::KEY) {
                        Some(index) => drop(keys.remove(index)),
                        None => report.failures.push(format!("{} does not list the counter", name(recorder.peer))),
                    }
                    final_state.listings.push((name(recorder.peer), keys));
                }
                None => report.failures.push(recorder.explain("cannot scan after healing")),
            }
        }
    }

    async fn read_keys(&self, recorder: &Recorder, keys: &[KeyId], r: Quorum, final_state: &mut FinalState, report: &mut Report) {
        let result = for_each(keys, |key| {
            let recorder = recorder.clone();
            async move { recorder.read(key, r, HEALTHY_DEADLINE_MS).await }
        });
        let observer = name(recorder.peer);
        for (key, result) in result.await {
            let Some(result) = result else {
                report.failures.push(recorder.explain(&format!("cannot read key {} after healing", key.0)));
                continue;
            };
            let is_complete = r != Quorum::All || (result.is_agreed && result.owners == self.shared_history.replicas());
            if !is_complete {
                report.failures.push(format!("{observer} reports that the owners of key {} disagree", key.0));
            }
            final_state.record(format!("{observer} with R={r:?}"), key, result.live);
        }
    }

    /// Counts the writes issued during the cut, which start at index `before`.
    fn count(&self, before: usize, report: &mut Report) {
        let recorded = self.shared_history.lock();
        for write in &recorded.history.writes()[before..] {
            let side = usize::from(Side::of_peer(write.client as usize) == Side::Right);
            report.issued[side] += 1;
            report.acked[side] += u64::from(write.is_acked());
            let is_unknown = write.outcome == Outcome::Unknown;
            report.unknown[side] += u64::from(is_unknown);
            report.unknown_later[side] += u64::from(is_unknown && !is_early(&write.key));
        }
        report.fallback_writes = recorded.fallback_writes;
        report.reads = recorded.history.reads().len();
    }

    /// Runs the oracles and checks that the run exercised enough to be conclusive.
    fn check(&self, final_state: &FinalState, report: &mut Report) {
        let recorded = self.shared_history.lock();
        let failures = &mut report.failures;
        failures.extend(recorded.violations.iter().map(|violation| format!("VIOLATED {violation}")));
        let violations = check_history(&recorded.history, final_state, self.shared_history.replicas());
        failures.extend(violations.iter().map(|violation| format!("VIOLATED {violation}")));

        let mut missing = 0;
        for key in &self.keys {
            let live =
                final_state.states.get(key).and_then(|states| states.first()).map(|(_, live)| live.clone()).unwrap_or_default();
            let last_of = |side: Side| -> Values {
                let own =
                    recorded.history.of_key(*key).filter(|write| write.is_acked() && Side::of_peer(write.client as usize) == side);
                own.last().map(|write| write.values.iter().map(|(_, value)| *value).collect()).unwrap_or_default()
            };
            let both_survive = [Side::Left, Side::Right].map(last_of).iter().all(|last| !last.is_empty() && last.is_subset(&live));
            let plan = KeyPlan::for_key(*key);
            let all_acked = recorded.history.of_key(*key).all(|write| write.is_acked());
            // Both sides' last writes survive, as siblings of the whole value or of one path.
            report.conflicts += usize::from(both_survive);
            report.live += usize::from(!live.is_empty());
            report.deleted += usize::from(plan.ends_deleted() && live.is_empty());
            missing += usize::from(plan.is_conflict() && all_acked && !both_survive);
        }
        if missing > 0 {
            failures.push(format!("{missing} keys were written on both sides but have no siblings"));
        }
        let mut require = |is_met: bool, reason: &str| {
            if !is_met {
                failures.push(format!("inconclusive: {reason}"));
            }
        };
        for (side, name) in ["left", "right"].into_iter().enumerate() {
            let share = report.acked[side] as f64 / report.issued[side].max(1) as f64;
            let reason = format!("the {name} side had {} of {} writes acknowledged", report.acked[side], report.issued[side]);
            require(share >= ACKED_SHARE_MIN, &reason);
        }
        let share = report.increments.acked as f64 / (INCREMENTS as f64 * PEERS as f64);
        require(
            share >= ACKED_SHARE_MIN,
            &format!("too few of {INCREMENTS} increments per client succeeded: {:?}", report.increments),
        );
        require(report.conflicts > 0, "no key has siblings");
        require(report.deleted > 0, "no key was deleted");
        require(self.cut == Cut::Partial || report.fallback_writes > 0, "no write used a fallback node");
    }
}

/// True if the key is written before the cut is detected.
fn is_early(key: &KeyId) -> bool {
    key.0 % EARLY_KEY_STRIDE == EARLY_KEY_STRIDE - 1
}

/// Why a peer has not converged, or `None` if it has. `healed` is the time since healing; exchanges with the members in
/// `fresh_with` must be more recent than that.
pub(super) fn convergence_blocker(status: &Status, fresh_with: &[MemberId], healed: Duration) -> Option<String> {
    if let Some(reason) = delivery_blocker(status) {
        return Some(reason);
    }

    let is_fresh = |exchange: &ExchangeStatus| {
        !fresh_with.contains(&exchange.member) || exchange.all_within_ms.is_some_and(|ms| u128::from(ms) < healed.as_millis())
    };
    let exchange = status.exchanges.iter().find(|exchange| exchange.in_step != exchange.partitions || !is_fresh(exchange))?;
    Some(format!(
        "{} is in sync with {} in {} of {} partitions, compared within {} s",
        status.member.name,
        member_name(status, exchange.member),
        exchange.in_step,
        exchange.partitions,
        exchange.all_within_ms.map_or(u64::MAX, |ms| ms / 1_000)
    ))
}

/// Why a peer may still have earlier writes to deliver or to receive, other than by anti-entropy.
pub(super) fn delivery_blocker(status: &Status) -> Option<String> {
    let Status { member, links, gossip, .. } = status;
    let incomplete = member.incomplete_partitions;
    if incomplete > 0 {
        return Some(format!("{} has {incomplete} incomplete partitions", member.name));
    }

    let no_link = links.iter().find(|link| !link.up).map(|link| format!("has no link to {}", link.name));
    let dead = gossip.others.iter().find(|view| view.state != ViewState::Alive);
    let hint_target = member.hints.iter().find(|hint_target| hint_target.hints > 0);
    let reason = no_link
        .or_else(|| dead.map(|view| format!("has marked {} as {:?}", member_name(status, view.member), view.state)))
        .or_else(|| hint_target.map(|hint_target| format!("holds {} hints for {}", hint_target.hints, hint_target.name)));
    reason.map(|reason| format!("{} {reason}", member.name))
}

fn member_name(status: &Status, member: MemberId) -> &str {
    status.links.iter().find(|link| link.member == member).map_or("a member", |link| &link.name)
}

/// Applies one side's steps to a key, passing on the context of each response.
async fn apply_steps(recorder: Recorder, key: KeyId, steps: &[Step], mut context: Option<Context>, deadline_ms: u32) {
    for (op, has_context) in steps {
        let sent_context = context.as_ref().filter(|_| *has_context);
        if *has_context && sent_context.is_none() {
            return;
        }
        match recorder.write(key, *op, sent_context, deadline_ms).await {
            Some(next) => context = Some(next),
            // Stop at the first unacknowledged write.
            None => return,
        }
    }
}

/// Runs `work` on each key with bounded concurrency.
pub(super) async fn for_each<T, F>(keys: &[KeyId], work: impl Fn(KeyId) -> F) -> BTreeMap<KeyId, T>
where
    T: Send + 'static,
    F: Future<Output = T> + Send + 'static,
{
    let (mut running, mut done) = (JoinSet::new(), BTreeMap::new());
    for key in keys {
        if running.len() >= IN_FLIGHT
            && let Some(finished) = running.join_next().await
        {
            done.extend(finished);
        }
        let (key, work) = (*key, work(*key));
        running.spawn(async move { (key, work.await) });
    }
    done.extend(running.join_all().await);
    done
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (side, name) in ["two peers:", "three peers:"].into_iter().enumerate() {
            let (issued, acked, unknown, later) =
                (self.issued[side], self.acked[side], self.unknown[side], self.unknown_later[side]);
            let refused = issued - acked - unknown;
            writeln!(
                f,
                "  {name:<12} {acked} of {issued} writes acknowledged, {unknown} unknown ({} before detection), {refused} refused",
                unknown - later
            )?;
        }
        writeln!(
            f,
            "  {} writes used fallback nodes; converged {:.1} s after healing (last blocker: {})",
            self.fallback_writes,
            self.healing.as_secs_f64(),
            if self.waited_for.is_empty() { "nothing" } else { &self.waited_for }
        )?;
        let Count { acked, unknown, refused } = self.increments;
        writeln!(f, "  one counter: {acked} increments acknowledged by five peers, {unknown} unknown, {refused} refused")?;
        write!(
            f,
            "  {} live keys, {} of them with siblings; {} stayed deleted; {} reads",
            self.live, self.conflicts, self.deleted, self.reads
        )
    }
}
