//! The consequences of a command: the data that moves, the resulting layout, and the risks.

use super::intent::has_majority;
use super::refused;
use super::survey::Survey;
use crate::cli::form::too_few_partitions;
use crate::cli::layout::plural;
use crate::cli::output::bytes_text;
use crate::cli::{Exit, shared_hosts};
use crate::gateway::text::sort_by_peer_name;
use crate::membership::{Command, Consent, PROTOCOL_MIN, Proposal, Resources, RingConfig, RingReport, Topology};
use crate::ring::{MemberId, MemberInfo, PartitionId, Placement};
use crate::server::names::DisplayNames;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// A command that has passed all checks.
pub(super) struct Plan {
    pub(super) proposal: Proposal,
    /// The configuration that the proposal commits.
    pub(super) next: RingConfig,
    /// The addresses of members and joiners. The first receives the proposal.
    pub(super) contacts: Vec<String>,
    pub(super) before: Shape,
    pub(super) after: Shape,
    pub(super) members: Vec<MemberPlan>,
    /// Partitions that gain an owner.
    pub(super) partitions_moved: usize,
    /// Partitions that may lose acknowledged writes.
    pub(super) partitions_at_risk: usize,
    pub(super) warnings: Vec<String>,
}

/// The key figures of a layout.
#[derive(Serialize)]
pub(super) struct Shape {
    pub(super) members: usize,
    partitions: u16,
    /// The owners of each key: N, or the number of members if that is lower.
    pub(super) replicas: u8,
    /// The replication factor (N).
    pub(super) configured_replicas: u8,
    /// The highest ratio of a member's partitions to its fair share.
    pub(super) balance: f64,
    /// The fewest zones over which any partition is spread.
    pub(super) zone_spread: usize,
}

/// One member's part in a plan.
pub(super) struct MemberPlan {
    /// The member after the change, under its display name.
    pub(super) member: MemberInfo,
    pub(super) action: &'static str,
    pub(super) partitions_before: usize,
    pub(super) partitions_after: usize,
    pub(super) receives: Transfer,
}

/// The replicas that a member gains. Sizes are estimates.
#[derive(Clone, Copy, Default, Serialize)]
pub(super) struct Transfer {
    pub(super) partitions: u64,
    pub(super) keys: u64,
    pub(super) bytes: u64,
    pub(super) memory_bytes: u64,
}

impl Plan {
    /// Plans a command. Exit code 4 if it is invalid, does not fit, or has a risk that `consent` does not cover.
    pub(super) fn new(survey: &Survey, joiners: &[RingReport], command: Command, consent: Consent) -> Result<Plan, Exit> {
        let next = survey.topology.plan(&survey.formed, &command, consent).map_err(refused)?;

        // An eviction during a change is followed by a second change, so the next target need not be the last.
        let mut last = next.config().clone();
        while let Some(advanced) = last.advanced() {
            last = advanced;
        }
        let last = Topology::new(&survey.formed, last, Some(&next)).map_err(refused)?;

        let before = survey.topology.serving();
        let after = last.target();
        let mut plan = Plan {
            partitions_at_risk: if command == Command::Cancel { 0 } else { partitions_at_risk(survey, &next) },
            proposal: Proposal { epoch: survey.config().epoch, command, consent },
            next: next.config().clone(),
            contacts: survey.contacts().into_iter().chain(joiners.iter().map(|joiner| joiner.me.address.clone())).collect(),
            before: Shape::of(before),
            after: Shape::of(after),
            members: member_plans(survey, next.config(), after),
            partitions_moved: after.partition_ids().filter(|id| !owners(after, *id).is_subset(&owners(before, *id))).count(),
            warnings: Vec::new(),
        };

        if plan.partitions_at_risk > 0 && !consent.data_loss {
            return Err(refused(format!(
                "too few complete replicas of {} would remain, so acknowledged writes may be lost: \
                 wait until `henge status` shows no peer as repairing, or pass --accept-loss",
                plural(plan.partitions_at_risk, "partition")
            )));
        }

        if !joiners.is_empty() {
            shared_hosts::check(after.members().iter())?;
        }
        plan.check_capacity(survey, joiners)?;
        plan.warn_about_command(survey);
        plan.warn_about_layout();
        if !survives_any_zone(after) && survives_any_zone(before) {
            plan.warnings.push("the cluster will no longer keep a majority of every partition if one zone is lost".to_string());
        }
        Ok(plan)
    }

    /// Sums one figure over all receivers.
    pub(super) fn total(&self, figure: fn(&Transfer) -> u64) -> u64 {
        self.members.iter().map(|member| figure(&member.receives)).sum()
    }

    /// True if an operator who has confirmed `other` need not be asked again.
    pub(super) fn is_covered_by(&self, other: &Plan) -> bool {
        let actions = |plan: &Plan| plan.members.iter().map(|row| (row.member.clone(), row.action)).collect::<Vec<_>>();
        let replicas = |plan: &Plan| (plan.before.configured_replicas, plan.after.configured_replicas);
        actions(self) == actions(other) && replicas(self) == replicas(other) && self.partitions_at_risk <= other.partitions_at_risk
    }

    /// Checks each receiver's memory and disk. Replicas that it gives up do not count: they are dropped only when the change ends.
    fn check_capacity(&mut self, survey: &Survey, joiners: &[RingReport]) -> Result<(), Exit> {
        for MemberPlan { member, receives, .. } in self.members.iter().filter(|row| row.receives.partitions > 0) {
            let Some(report) = survey.reports.values().chain(joiners).find(|report| report.me.member == member.member) else {
                self.warnings.push(format!("{} did not respond, so its memory and disk were not checked", member.name));
                continue;
            };
            match shortage(&member.name, receives, report.resources) {
                // An eviction may be the only way to unblock a running change.
                Some(shortage) if survey.config().phase().is_some() => self.warnings.push(shortage),
                Some(shortage) => return Err(refused(shortage)),
                None => {}
            }
        }
        Ok(())
    }

    fn warn_about_command(&mut self, survey: &Survey) {
        let mut warn = |text: &str| self.warnings.push(text.to_string());
        if self.partitions_at_risk > 0 {
            warn(&format!("{} may lose acknowledged writes", plural(self.partitions_at_risk, "partition")));
        }

        match self.proposal.command {
            Command::Remove(_) => {
                warn("a removal is final, and hints and writes with W = 1 that only removed members hold are lost")
            }
            // Not refused here: only the peers know whether a rebuilt member may vote yet.
            Command::Recover(_) if has_majority(survey) => {
                warn("a majority is up, and will refuse a recovery if it can vote; use `henge cluster remove`");
            }
            Command::Recover(_) => {
                warn("if the lost members still run, for example behind a network partition, the cluster splits in two")
            }
            Command::Cancel if self.members.iter().any(|row| row.action == "remove") => {
                warn("the joiners exit, and need an empty --dir to join again");
            }
            _ => {}
        }

        let awaited = survey.names(survey.down().into_iter().filter(|member| self.next.is_participant(*member)));
        if !awaited.is_empty() && self.next.phase().is_some() {
            warn(&format!("the change cannot end until these members return or are removed: {awaited}"));
        }
        // The peers raise an older protocol by themselves, and the command may remove the member that they wait for.
        let protocol = self.next.protocol.max(PROTOCOL_MIN);
        if protocol > survey.config().protocol {
            warn(&format!("from now on, no peer can be rolled back to a release without protocol {protocol}"));
        }
    }

    fn warn_about_layout(&mut self) {
        let before = &self.before;
        let after = &self.after;
        let configured_replicas = after.configured_replicas;

        if after.members == 2 {
            self.warnings.push("two members tolerate no failure: a majority needs both".to_string());
        }
        if after.replicas < configured_replicas {
            self.warnings.push(format!("each key will have only {} of {configured_replicas} replicas", after.replicas));
        }
        if after.members > before.members {
            self.warnings.extend(too_few_partitions(after.partitions, after.replicas, after.members));
        }

        let replicas = after.replicas;
        if replicas > before.replicas {
            // The weakest quorums that overlap now.
            let r = before.replicas.div_ceil(2);
            let w = before.replicas / 2 + 1;
            let example = if r == w { format!("R = W = {r}") } else { format!("R = {r} and W = {w}") };
            self.warnings.push(format!(
                "N grows to {replicas}: numeric quorums with R + W <= {replicas}, such as {example}, no longer overlap and may \
                 read stale data; `quorum` and `all` adapt"
            ));
        }

        if replicas < before.replicas {
            self.warnings.push(format!(
                "N shrinks to {replicas}: requests with a numeric R or W above {replicas} will be refused; `quorum` and `all` adapt"
            ));
            match replicas {
                1 => self.warnings.push("with one replica, a lost disk loses its keys for good".to_string()),
                2 if after.members > 2 => self.warnings.push("a majority of two replicas needs both of them".to_string()),
                _ => {}
            }
        }

        if after.zone_spread < before.zone_spread {
            self.warnings.push(format!("some partitions will be in only {}", plural(after.zone_spread, "zone")));
        }
    }
}

impl Shape {
    fn of(placement: &Placement) -> Shape {
        let zones = |id| placement.owners(id).iter().map(|owner| &placement.member(*owner).zone).collect::<BTreeSet<_>>().len();
        Shape {
            members: placement.members().len(),
            replicas: placement.replicas(),
            partitions: placement.partitions(),
            configured_replicas: placement.configured_replicas(),
            balance: placement.balance().max_over_mean,
            zone_spread: placement.partition_ids().map(zones).min().unwrap_or(0),
        }
    }
}

/// True if no zone has half of a partition's owners or more.
fn survives_any_zone(placement: &Placement) -> bool {
    placement.partition_ids().all(|id| {
        let zones = Vec::from_iter(placement.owners(id).iter().map(|owner| &placement.member(*owner).zone));
        zones.iter().all(|zone| 2 * zones.iter().filter(|other| *other == zone).count() < zones.len())
    })
}

fn owners(placement: &Placement, partition: PartitionId) -> BTreeSet<MemberId> {
    placement.owners(partition).iter().map(|owner| placement.member(*owner).member).collect()
}

pub(super) fn partitions_of(placement: &Placement, member: MemberId) -> usize {
    placement.index_of(member).map_or(0, |index| placement.partitions_of(index).count())
}

fn member_plans(survey: &Survey, next: &RingConfig, after: &Placement) -> Vec<MemberPlan> {
    let before = survey.topology.serving();
    let mut members = after.members().to_vec();
    members.extend(survey.members().into_iter().filter(|member| after.index_of(member.member).is_none()));
    let names = DisplayNames::new(&members);
    let transfers = transfers(survey, after);

    let plan = |member: MemberInfo| {
        let id = member.member;
        let action = match before.index_of(id).map(|index| before.member(index)) {
            _ if !next.is_participant(id) => "remove",
            _ if after.index_of(id).is_none() => "leave",
            None => "join",
            Some(old) if (&old.zone, old.weight) != (&member.zone, member.weight) => "set",
            Some(_) => "keep",
        };
        MemberPlan {
            member: MemberInfo { name: names.name_of(id), ..member },
            action,
            partitions_before: partitions_of(before, id),
            partitions_after: partitions_of(after, id),
            receives: transfers.get(&id).copied().unwrap_or_default(),
        }
    };

    let mut plans: Vec<_> = members.into_iter().map(plan).collect();
    sort_by_peer_name(&mut plans, |plan| &plan.member.name);
    plans
}

/// Estimates each partition by its largest reported replica.
fn transfers(survey: &Survey, after: &Placement) -> BTreeMap<MemberId, Transfer> {
    let mut transfers = BTreeMap::<MemberId, Transfer>::new();
    for partition in after.partition_ids() {
        let sources = owners(survey.topology.serving(), partition);
        let largest = sources.iter().filter_map(|source| survey.usage(*source, partition.0)).max_by_key(|usage| usage.disk_bytes);

        for receiver in &owners(after, partition) - &sources {
            let transfer = transfers.entry(receiver).or_default();
            transfer.partitions += 1;
            if let Some(usage) = largest {
                transfer.keys += usage.keys;
                transfer.bytes += usage.disk_bytes;
                transfer.memory_bytes += usage.memory_bytes;
            }
        }
    }
    transfers
}

/// Counts the affected partitions in which a majority write may be on evicted or incomplete replicas only.
fn partitions_at_risk(survey: &Survey, next: &Topology) -> usize {
    let is_evicted = |owner: &MemberId| next.config().evicted.contains(owner);
    let at_risk = next.routes().iter().zip(0..).filter(|(route, partition)| {
        let is_incomplete = |owner: &MemberId| survey.usage(*owner, *partition).is_some_and(|usage| !usage.is_complete);
        let unusable = route.owners().iter().filter(|owner| is_evicted(owner) || is_incomplete(owner)).count();
        (route.is_moving() || route.owners().iter().any(is_evicted)) && unusable > route.owners().len() / 2
    });
    at_risk.count()
}

fn shortage(name: &str, needs: &Transfer, has: Resources) -> Option<String> {
    let resources = [
        ("memory", needs.memory_bytes, has.memory_free, "raise its --memory"),
        ("disk space", needs.bytes, has.disk_free.unwrap_or(u64::MAX), "enlarge its disk"),
    ];
    let (resource, needed, free, remedy) = resources.into_iter().find(|(_, needed, free, _)| needed > free)?;
    Some(format!(
        "{name} has too little {resource}: it needs {} more and has {} free, and nothing is freed until the change ends; \
         {remedy}, or use more peers",
        bytes_text(needed),
        bytes_text(free)
    ))
}
