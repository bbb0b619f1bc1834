//! Clients that send random transactions to random members, one at a time.

use crate::linearizability::Workload;
use crate::oracle::Violation;
use crate::plan::schedule::Kind;
use crate::rng::SimRng;
use crate::workload::leases::LeaseWorkload;
use crate::world::{Event, World};
use henge::message::Transaction;
use henge::unstable::limits::REQUEST_DEADLINE_MS;

/// The id of the first of these clients.
const FIRST_CLIENT: u64 = 800;
/// The id of the client that runs after healing, and its RNG stream.
const AUDITOR: u64 = 899;
/// Maximum attempts per transaction after healing.
const TRIES_MAX: u32 = 6;
/// The time between those attempts (microseconds).
const RETRY_DELAY: u64 = 200_000;

/// The clients and their shared generators.
#[derive(Default)]
pub(super) struct Clients {
    rngs: Vec<SimRng>,
    /// One pair for each hash tag.
    workloads: Vec<(Workload, LeaseWorkload)>,
}

impl World {
    pub(in crate::world) fn start_transaction_clients(&mut self) {
        let Some(plan) = self.plan.transactions else { return };
        let tags = (0..plan.tags).map(|number| format!("tag{number}"));
        self.transactions.clients.workloads = tags.map(|tag| (Workload::new(&tag), LeaseWorkload::new(&tag))).collect();
        for _ in 0..plan.clients {
            if let Some(injection) = self.schedule.next_injection(Kind::Client) {
                let client = self.transactions.clients.rngs.len();
                self.record(injection.name, |_| format!("client {}", FIRST_CLIENT + client as u64));
                self.transactions.clients.rngs.push(injection.rng);
                self.after(0, Event::Resume { client, step: World::send_random_transaction });
            }
        }
    }

    /// The members to which a client may connect.
    pub(in crate::world) fn contacts(&self) -> Vec<usize> {
        let mut members = Vec::from_iter(self.config().serving().iter().filter_map(|known| self.index_of(known.member)));
        if members.len() > 1 {
            members.retain(|n| Some(*n) != self.restarting);
        }
        members
    }

    fn send_random_transaction(&mut self, client: usize) {
        let Some(plan) = self.plan.transactions.filter(|_| !self.is_recovered) else { return };
        let contacts = self.contacts();
        let Clients { rngs, workloads } = &mut self.transactions.clients;
        let rng = &mut rngs[client];
        let (tag, node, think_time) = (rng.below(plan.tags) as usize, *rng.pick(&contacts), rng.below(2 * plan.think_time));
        let (registers, leases) = &mut workloads[tag];
        let mut transaction = if plan.has_leases && rng.chance(0.4) { leases.generate(rng) } else { registers.generate(rng) };
        transaction.deadline_ms =
            if self.plan.is_fault_free() { REQUEST_DEADLINE_MS } else { rng.log_uniform(500, REQUEST_DEADLINE_MS) } as u32;
        self.transact(FIRST_CLIENT + client as u64, node, transaction, move |world, transaction, outcome| {
            if let Some(outcome) = &outcome {
                let (registers, leases) = &mut world.transactions.clients.workloads[tag];
                registers.observe(transaction, outcome);
                leases.observe(transaction, outcome);
            }
            let pause = if outcome.is_some() { think_time } else { think_time + RETRY_DELAY };
            let pause = if world.time < world.idle_until { 200 * think_time } else { pause };
            world.after(pause, Event::Resume { client, step: World::send_random_transaction });
        });
    }

    /// Transaction oracle, after healing: transactions work again, and the history ends with a read of every key.
    pub(in crate::world) fn finish_transactions(&mut self) {
        self.await_transactions();
        let rng = &mut SimRng::new(self.plan.seed, AUDITOR);
        for (mut registers, leases) in std::mem::take(&mut self.transactions.clients.workloads) {
            let further: Vec<Transaction> = (0..self.plan.clients.healed_requests).map(|_| registers.generate(rng)).collect();
            for transaction in [further, registers.final_reads(), leases.final_deletes()].concat() {
                let node = *rng.pick(&self.contacts());
                self.transact_until_evaluated(node, transaction);
            }
        }
        self.check_transaction_histories();
    }

    /// Waits until no transaction is in flight.
    pub(crate) fn await_transactions(&mut self) {
        self.wait_until("every transaction has ended", |world| world.transactions.in_flight == 0);
    }

    /// Repeats a transaction until it has an outcome, as a new invocation each time. No other may be in flight.
    pub(crate) fn transact_until_evaluated(&mut self, node: usize, mut transaction: Transaction) {
        transaction.deadline_ms = REQUEST_DEADLINE_MS as u32;
        let before = self.stats.transactions.evaluated();
        for _ in 0..TRIES_MAX {
            self.transact(AUDITOR, node, transaction.clone(), |_, _, _| {});
            self.await_transactions();
            if self.stats.transactions.evaluated() > before || !self.violations.is_empty() {
                return;
            }
            self.run_to(self.time + RETRY_DELAY);
        }
        let what = format!("a transaction failed {TRIES_MAX} times at {} after healing", self.nodes[node].name);
        self.violations.push(Violation::new("transaction", what));
    }
}
