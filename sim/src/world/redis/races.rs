//! Clients that race with every write command. Each turn opens a burst of connections to a random member.

use super::{Frontend, native};
use crate::oracle::Violation;
use crate::oracle::redis::Outcome;
use crate::oracle::redis::atomic::Guarantee;
use crate::rng::SimRng;
use crate::workload::redis::Request;
use crate::workload::redis::atomic::Round;
use crate::workload::redis::races::{Group, Workload};
use crate::world::World;
use crate::world::redis::atomic::Recording;
use henge::unstable::message::Reply;
use henge::unstable::redis::Response;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// First RNG stream number for the kind of keys in each period.
const STREAM: u64 = 1 << 52;
/// Fraction of the bursts that take new keys if the last ones were disturbed.
const LEAVING_SHARE: f64 = 0.7;
/// Fraction of the turns on plain keys that are a single read.
const READING_SHARE: f64 = 0.4;

/// The generators by whether their keys are linearizable, and the groups so far.
#[derive(Default)]
pub(super) struct Races {
    workloads: BTreeMap<bool, Workload>,
    groups: BTreeSet<Group>,
}

impl World {
    fn guarantee_for(&self, group: Group) -> Guarantee {
        if group.is_linearizable {
            Guarantee::Linearizable
        } else if self.plan.redis.is_some_and(|plan| plan.is_healthy) {
            Guarantee::OrderedWrites
        } else {
            Guarantee::OrderedUntilDisturbed
        }
    }

    /// Reserves a connection that uses the keys of a group.
    pub(crate) fn record_racing_connection(&mut self, group: Group) -> Recording {
        self.redis.races.groups.insert(group);
        self.record_connection(group.name(), self.guarantee_for(group)).in_database(group.database)
    }

    pub(super) fn start_burst(&mut self, node: usize, rng: &mut SimRng, on_end: impl FnOnce(&mut World) + 'static) {
        let Some(plan) = self.plan.redis else { return };
        // Clients that start together choose alike, so that they race.
        let is_linearizable = SimRng::new(self.plan.seed, STREAM + self.time / plan.racing_period).chance(plan.linearizable_share);
        self.leave_disturbed_group(is_linearizable, rng);
        let (group, rounds) = self.racing_workload(is_linearizable).next_burst(plan.burst_max, rng);
        self.start_rounds(node, group, rounds, on_end);
    }

    /// A burst or a read on the plain keys.
    pub(super) fn start_plain_turn(&mut self, node: usize, rng: &mut SimRng, on_end: impl FnOnce(&mut World) + 'static) {
        let Some(plan) = self.plan.redis else { return };
        if self.disk_rolled_back {
            // No further reply would be checked.
            return on_end(self);
        }

        self.leave_disturbed_group(false, rng);
        let workload = self.racing_workload(false);
        let (group, rounds) =
            if rng.chance(READING_SHARE) { workload.next_read(rng) } else { workload.next_burst(plan.burst_max, rng) };
        self.start_rounds(node, group, rounds, on_end);
    }

    fn racing_workload(&mut self, is_linearizable: bool) -> &mut Workload {
        let has_relative_times = self.plan.redis.is_some_and(|plan| !plan.has_clock_faults);
        self.redis.races.workloads.entry(is_linearizable).or_insert_with(|| {
            let workload = Workload::new(is_linearizable, has_relative_times).with_geo(self.plan.has_geo_commands);
            let databases = if self.plan.has_web_clients { 3 } else { 1 };
            workload.in_databases(databases)
        })
    }

    fn start_rounds(&mut self, node: usize, group: Group, rounds: Vec<Round>, on_end: impl FnOnce(&mut World) + 'static) {
        // The connection that ends last holds the only reference.
        let on_end = Rc::new(on_end);
        for (on_end, round) in std::iter::repeat_n(on_end, rounds.len()).zip(rounds) {
            let recording = self.record_racing_connection(group);
            self.spawn_then(
                node,
                async move |task| recording.run(&task, round).await,
                |world| {
                    if let Some(on_end) = Rc::into_inner(on_end) {
                        on_end(world);
                    }
                },
            );
        }
    }

    /// No further reply in a disturbed group is checked. Some bursts stay all the same, to run commands on keys with siblings.
    fn leave_disturbed_group(&mut self, is_linearizable: bool, rng: &mut SimRng) {
        let Some(group) = self.redis.races.workloads.get(&is_linearizable).map(Workload::group) else { return };
        if self.redis_history(&group.name()).borrow().stays_disturbed() && rng.chance(LEAVING_SHARE) {
            self.redis.races.workloads.entry(is_linearizable).and_modify(Workload::end_group);
        }
    }

    /// Ends each history with reads of its keys, and checks it. The replicas must have converged.
    pub(super) fn audit_races(&mut self) {
        for group in self.redis.races.groups.clone() {
            let prefix = group.prefix();
            if self.has_lost_majority(self.partition_of(prefix.as_bytes())) {
                continue;
            }

            let history = self.redis_history(&group.name());
            if self.guarantee_for(group) == Guarantee::OrderedUntilDisturbed {
                self.stats.plain_replies_under_faults += history.borrow().covered_replies() as u64;
                self.stats.racing_reads_under_faults += history.borrow().covered_racing_reads() as u64;
            }
            if history.borrow().is_disturbed() {
                self.check_history(&group.name());
                continue;
            }

            let expiries = group.keys().map(|key| self.read_finally(group, &key));
            self.check_history(&group.name());
            self.stats.ordered_histories += u64::from(!group.is_linearizable);
            self.stats.linearizable_histories += u64::from(group.is_linearizable);
            self.stats.database_histories += u64::from(!group.database.is_default());
            // A lost disk may have held the only record that a version was replaced.
            if self.disks_lost == 0 {
                for (key, expiry) in group.keys().iter().zip(expiries) {
                    self.check_single_value(group, key, expiry);
                }
            }
        }
    }

    /// Returns the reply of PEXPIRETIME.
    fn read_finally(&mut self, group: Group, key: &str) -> Option<Response> {
        self.repeat_after_healing(&format!("a read of {key}"), |world, node| {
            let (recording, reads) = (world.record_racing_connection(group), Group::reads_of(key).map(Request::from));
            let responses = world.run_task(node, async move |task| recording.connect(&task).pipeline(&reads).await)?;
            responses.iter().all(|response| matches!(response.clone().into(), Outcome::Replied(_))).then(|| responses[0].clone())
        })
    }

    /// Redis oracle: Redis commands hide no sibling of the key, and none of its members expires before it.
    fn check_single_value(&mut self, group: Group, key: &str, expiry: Option<Response>) {
        let reply = self.repeat_after_healing(&format!("a read of {key}"), |world, node| {
            let key = group.database.key(key.as_bytes());
            let reply = world.run_task(node, async move |task| native::read_latest(&Frontend::new(task), key).await)?;
            (!matches!(reply, Reply::Failed(_))).then_some(reply)
        });
        let Some(Reply::Found(found)) = reply else { return };
        let earliest = if found.expiry_ms == 0 { -1 } else { found.expiry_ms as i64 };
        if found.hidden > 0 || expiry != Some(Response::Integer(earliest)) {
            let history = self.redis_history(&group.name()).borrow().to_string();
            let what = format!("{key} has a sibling, or a member whose expiry is not {expiry:?}: {found:?}\n{history}");
            self.violations.push(Violation::new("redis", what));
        }
    }
}
