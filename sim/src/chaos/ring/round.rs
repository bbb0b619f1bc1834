//! The workload around a ring change, and the checks after it.

use super::{Change, PEERS, REPLICAS, Scenario, adopt_ring};
use crate::chaos::checker::Allowances;
use crate::chaos::cluster::name;
use crate::chaos::counter::{self, Count};
use crate::chaos::nemesis::injector::Injector;
use crate::chaos::nemesis::round_check::{FinalValues, check_round};
use crate::chaos::nemesis::workload::Workload;
use crate::chaos::nemesis::{Summary, truncate_violations};
use crate::chaos::partition::{HEALTHY_DEADLINE_MS, for_each};
use crate::chaos::recorder::{self, Recorder, WriteOp};
use crate::chaos::wait_until;
use crate::history::KeyId;
use crate::rng::SimRng;
use henge::message::RingTable;
use henge::unstable::ring::partition_of;
use std::cell::Cell;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Keys written before the first change.
const INITIAL_KEYS: u16 = 200;
/// Keys per round. Enough that a lost write is often not hidden by a later one.
const KEYS: u16 = 96;
const INCREMENT_INTERVAL: Duration = Duration::from_millis(10);
const INCREMENT_DEADLINE_MS: u32 = 2_000;

/// The clients of one cluster, and the data that they have written.
pub(super) struct Rounds {
    workload: Workload,
    settled: FinalValues,
    /// By unpinned client. Only those retry, which could apply an increment twice.
    increments: Vec<Count>,
    increments_per_round: usize,
}

impl Scenario for Rounds {
    async fn run(&mut self, injector: &mut Injector<'_>, change: Change, summary: &mut Summary) -> Result<(), String> {
        injector.shared_history = injector.shared_history.next_history();
        if matches!(change, Change::RaiseReplicas | Change::LowerReplicas) {
            injector.shared_history = injector.shared_history.with_lower_replicas(REPLICAS);
        }
        injector.shared_history.lock().is_ring_changing = true;
        injector.allowances = Allowances::default();
        self.workload.switch_history(&injector.shared_history);
        let keys: Vec<KeyId> = (0..KEYS).map(|key| KeyId(self.settled.len() as u16 + key)).collect();

        let (started_at, is_done, mut log) = (Instant::now(), Cell::new(false), Vec::new());
        let running = self.workload.start(&keys, injector.rng.next_u64());
        let execute = async {
            let members = change.execute(injector, &[], &mut log).await;
            is_done.set(true);
            members
        };
        let (members, ()) = tokio::join!(execute, self.increment_until(&is_done));
        running.stop().await;
        summary.last_round = format!("{:.1} s of {}: {}", started_at.elapsed().as_secs_f64(), change.name(), log.join(", "));
        summary.count_requests(&injector.shared_history, (0, 0, 0));

        let ended_at = Instant::now();
        let ring = adopt_ring(injector, members?[0]).await?;
        self.reconnect_spares(injector).await?;
        self.check_history(injector, &keys).await?;
        self.check_key_counts(injector, &ring).await?;
        summary.longest_healing = summary.longest_healing.max(ended_at.elapsed());
        summary.reads += injector.shared_history.lock().history.reads().len() as u64;
        summary.rounds += 1;
        Ok(())
    }
}

impl Rounds {
    /// Connects the clients and writes the initial keys.
    pub async fn prepare(injector: &mut Injector<'_>, rounds: usize) -> Result<Rounds, String> {
        let workload = Workload::connect(&injector.cluster, &injector.shared_history).await?;
        let keys: Vec<KeyId> = (0..INITIAL_KEYS).map(KeyId).collect();
        for_each(&keys, |key| {
            let recorder = workload.recorders[0].clone();
            async move { recorder.write(key, WriteOp::Put, None, HEALTHY_DEADLINE_MS).await }
        })
        .await;
        let increments = counter::add(&workload.recorders[PEERS..], 1, HEALTHY_DEADLINE_MS).await;
        let increments_per_round = (counter::INCREMENTS_MAX - 1) / rounds.max(1);
        let mut rounds = Rounds { workload, settled: FinalValues::new(), increments, increments_per_round };
        rounds.check_history(injector, &keys).await?;
        Ok(rounds)
    }

    async fn increment_until(&mut self, is_done: &Cell<bool>) {
        for _ in (0..self.increments_per_round).take_while(|_| !is_done.get()) {
            let added = counter::add(&self.workload.recorders[PEERS..], 1, INCREMENT_DEADLINE_MS).await;
            self.increments.iter_mut().zip(added).for_each(|(count, added)| *count = count.plus(added));
            sleep(INCREMENT_INTERVAL).await;
        }
    }

    async fn reconnect_spares(&mut self, injector: &Injector<'_>) -> Result<(), String> {
        let members = injector.members();
        for peer in (0..PEERS).filter(|peer| !members.contains(peer)) {
            self.workload.recorders[peer] =
                Recorder::pinned(peer, injector.cluster.client_address(peer), &injector.shared_history).await?;
        }
        Ok(())
    }

    async fn check_history(&mut self, injector: &mut Injector<'_>, keys: &[KeyId]) -> Result<(), String> {
        let mut rng = SimRng::new(injector.rng.next_u64(), 0);
        let result = check_round(injector, &self.workload, (keys, &self.settled), 0, &mut rng).await?;
        self.settled.extend(result.live);
        let mut violations = truncate_violations(&result.violations);
        let mut readers = Vec::new();
        for peer in injector.members() {
            readers.push(self.workload.recorders[peer].reconnected().await?);
        }
        violations.extend(counter::check(&readers, &self.increments).await);
        violations.extend(injector.cluster.crashes());
        if violations.is_empty() { Ok(()) } else { Err(violations.join("\n")) }
    }

    /// Waits until each member stores exactly as many keys as it owns, so former owners must drop their copies.
    async fn check_key_counts(&self, injector: &Injector<'_>, ring: &RingTable) -> Result<(), String> {
        let live = self.settled.iter().filter(|(_, values)| !values.is_empty()).map(|(key, _)| recorder::name(*key));
        let partitions = live.chain([counter::KEY]).map(|key| usize::from(partition_of(&key, ring.owners.len() as u16).0));
        let copies: Vec<&String> =
            partitions.flat_map(|partition| &ring.owners[partition]).map(|owner| &ring.members[usize::from(*owner)].name).collect();
        for peer in injector.members() {
            let (owned, mut stored) = (copies.iter().filter(|owner| ***owner == name(peer)).count() as u64, 0);
            let result = wait_until(&format!("{} to store exactly the {owned} keys that it owns", name(peer)), async || {
                stored = injector.cluster.status(peer).await?.member.keys;
                (stored == owned).then_some(())
            })
            .await;
            result.map_err(|error| format!("{error}; it stores {stored}"))?;
        }
        Ok(())
    }
}
