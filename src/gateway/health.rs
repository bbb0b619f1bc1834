//! The health of a cluster, judged from the status of its members. `henge status` and the console both show it.

use super::json::state_text;
use super::text::{bytes_text, duration_text, plural, sort_by_peer_name};
use crate::auth::{SecurityReport, Validity};
use crate::limits::HINT_AGE_WARNING_MS;
use crate::membership::{SharedOptions, Topology};
use crate::message::{HintStatus, MemberStatus, Status, ViewState};
use crate::ring::MemberId;
use crate::server::{Ability, Obstacle, Readiness};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// A member's name, with its status or the reason why it gave none.
pub(crate) type Response<'a> = (&'a str, Result<&'a Status, &'a str>);

/// One problem.
#[derive(Serialize)]
pub(crate) struct Finding {
    pub(crate) text: String,
    /// The step that the operator should take next.
    pub(crate) next: &'static str,
}

/// A cluster's problems, by severity.
#[derive(Default)]
pub(crate) struct Health {
    members: usize,
    alarms: Vec<Finding>,
    down: Vec<Finding>,
    repairs: Vec<Finding>,
    warnings: Vec<Finding>,
}

impl Health {
    /// `readiness` covers the members that respond. `topology` is `None` if no member has reported one.
    pub(crate) fn of(responses: &[Response], readiness: &BTreeMap<MemberId, Readiness>, topology: Option<&Topology>) -> Health {
        let mut health = Health { members: responses.len(), ..Health::default() };
        if let Some(topology) = topology {
            let next = "start the peers that are down, or restore the links; if they are lost, see docs/operate/recover.md";
            health.alarms.extend(advise(lost_majorities(readiness, topology), next));
            health.warnings.extend(advise(missing_replicas(topology), "see Growing in docs/operate/resize.md"));
        }

        for (name, response) in responses {
            match response {
                Err(reason) => health.down.push(Finding {
                    text: format!("{name} is down: {reason}"),
                    next: "restart it, or run `henge cluster remove` if it is gone for good",
                }),
                Ok(status) => {
                    let alarms = status.member.alarms.iter().map(|alarm| format!("{name}: ALARM: {alarm}"));
                    health.alarms.extend(advise(alarms, "read this peer's log, and see docs/operate/recover.md"));
                    health.repairs.extend(advise(repair_progress(name, status), "keep the other owners up until the repair ends"));
                    health.warnings.extend(peer_warnings(name, status));
                    health.warnings.extend(readiness.get(&status.member.member).and_then(|peer| unready_warning(name, peer)));
                    health.warnings.extend(readiness.get(&status.member.member).and_then(|peer| slow_warning(name, peer)));
                }
            }
        }

        health.warnings.extend(advise(broken_links(responses), "if it lasts, check the network between these peers"));
        health.warnings.extend(advise(suspicions(responses), "if it lasts, check that peer's load and network"));
        health
    }

    /// Adds a warning for each of a member's certificates that is due for renewal. `now` is in Unix seconds.
    pub(crate) fn check_certificates(&mut self, name: &str, security: &SecurityReport, now: i64) {
        let due = security.certificates().filter(|(_, validity)| validity.needs_renewal(now));
        let texts = due.map(|(label, validity)| {
            let which = match label {
                "ca" => "CA certificate",
                "frontend" => "frontend certificate",
                _ => "certificate",
            };
            format!("{name}: its {which} {}; replace the file", expiry_text(validity, now))
        });
        self.warnings.extend(advise(texts, "see Certificates in docs/operate/security.md"));
    }

    /// Adds the warnings about scripts and queries that a member has reported.
    pub(crate) fn add_warnings(&mut self, name: &str, warnings: &[String]) {
        let texts = warnings.iter().map(|warning| format!("{name}: {warning}"));
        self.warnings.extend(advise(texts, "read this peer's log, and see docs/use/scripts.md or docs/reference/queries.md"));
    }

    /// Adds the warnings about continuous backups and mirrors.
    #[cfg(feature = "cli")]
    pub(crate) fn add_stopped_followers(&mut self, warnings: Vec<String>) {
        self.warnings.extend(advise(warnings, "read its log; if it has ended for good, run `henge cluster forget-follower NAME`"));
    }

    /// Adds a warning for each option whose values differ. `peers` are names with their options.
    pub(crate) fn compare_options<'a>(&mut self, peers: impl Iterator<Item = (&'a str, &'a SharedOptions)>) {
        let mut by_option: BTreeMap<&str, BTreeMap<&str, Vec<&str>>> = BTreeMap::new();
        for (peer, options) in peers {
            for (option, value) in options {
                by_option.entry(option).or_default().entry(value).or_default().push(peer);
            }
        }

        // Callers have the peers in the order of their random ids.
        for peers in by_option.values_mut().flat_map(BTreeMap::values_mut) {
            sort_by_peer_name(peers, |name| name);
        }

        let texts = by_option.iter().filter(|(_, values)| values.len() > 1).map(|(option, values)| {
            let groups = Vec::from_iter(values.iter().map(|(value, peers)| format!("{value} at {}", peers.join(", "))));
            format!("--{option} must be equal at all peers, but is {}", groups.join("; "))
        });
        self.warnings.extend(advise(texts, "give every peer the same value, and restart those that differ one at a time"));
    }

    /// `ok`, `degraded` or `alarm`.
    pub(crate) fn level(&self) -> &'static str {
        match self.findings().next() {
            None => "ok",
            Some(_) if self.alarms.is_empty() => "degraded",
            Some(_) => "alarm",
        }
    }

    /// The problems as counts, such as `1 peer down, 2 warnings`, or else the number of peers.
    pub(crate) fn summary(&self) -> String {
        let Health { members, alarms, down, repairs, warnings } = self;
        let groups = [(alarms, "alarm", ""), (down, "peer", " down"), (repairs, "peer", " repairing"), (warnings, "warning", "")];
        let present = groups.iter().filter(|(findings, ..)| !findings.is_empty());
        let counts: Vec<_> = present.map(|(findings, noun, state)| plural(findings.len(), noun) + state).collect();
        if counts.is_empty() { plural(members, "peer") + " up" } else { counts.join(", ") }
    }

    /// All problems, the most severe first.
    pub(crate) fn findings(&self) -> impl Iterator<Item = &Finding> {
        [&self.alarms, &self.down, &self.repairs, &self.warnings].into_iter().flatten()
    }
}

/// The members that gave their status.
pub(crate) fn responding<'a>(responses: &[Response<'a>]) -> impl Iterator<Item = (&'a str, &'a Status)> {
    responses.iter().filter_map(|(name, response)| Some((*name, response.ok()?)))
}

/// The state of a member that responds.
pub(crate) fn state(member: &MemberStatus) -> &'static str {
    match member.cluster {
        None => "no cluster",
        Some(_) if member.incomplete_partitions > 0 => "repairing",
        Some(_) => "up",
    }
}

/// For example `expires in 5 d 2 h`. `now` is in Unix seconds.
pub(crate) fn expiry_text(validity: Validity, now: i64) -> String {
    match u64::try_from(validity.not_after.saturating_sub(now)) {
        Ok(seconds) => format!("expires in {}", duration_text(seconds.saturating_mul(1_000))),
        Err(_) => "has expired".to_string(),
    }
}

fn advise(texts: impl IntoIterator<Item = String>, next: &'static str) -> impl Iterator<Item = Finding> {
    texts.into_iter().map(move |text| Finding { text, next })
}

/// The partitions without a majority, as seen by the member that reaches the most. This client's own reach does not matter.
fn lost_majorities(readiness: &BTreeMap<MemberId, Readiness>, topology: &Topology) -> Option<String> {
    let count_at = |peer: &Readiness| topology.partitions_without_majority(|member| peer.reachable().contains(&member));
    let count = readiness.values().map(count_at).min()?;

    let partitions = plural(topology.routes().len(), "partition");
    (count > 0)
        .then(|| format!("ALARM: no majority of the owners is reachable in {count} of {partitions}; requests that need one fail"))
}

/// A warning for a peer that cannot serve all its clients, unless another finding gives the cause in more detail.
fn unready_warning(name: &str, peer: &Readiness) -> Option<Finding> {
    match peer.can(Ability::ServeAll).err()? {
        // A departure is planned, and is shown with its ring change.
        Obstacle::Leaving | Obstacle::NoCluster | Obstacle::WrongClock(_) | Obstacle::LacksQuorums { .. } => None,
        // This one raises an alarm.
        Obstacle::AwaitsUpgrade(_) => None,
        obstacle => Some(Finding { text: format!("{name} {obstacle}"), next: "keep the other peers up until it is ready" }),
    }
}

fn slow_warning(name: &str, peer: &Readiness) -> Option<Finding> {
    let obstacle = peer.can(Ability::KeepPace).err()?;
    Some(Finding { text: format!("{name} {obstacle}"), next: "repair that machine; see A slow peer in docs/operate/slow.md" })
}

/// A warning if the cluster has fewer members than N.
fn missing_replicas(topology: &Topology) -> Option<String> {
    let actual = topology.serving().replicas();
    let configured = topology.serving().configured_replicas();
    (actual < configured).then(|| {
        format!(
            "each key has only {actual} of {configured} replicas; join {}, or run `henge cluster set --replicas {actual}`",
            plural(configured - actual, "more peer")
        )
    })
}

/// Progress of the repair after data loss. `None` if all partitions are complete.
fn repair_progress(name: &str, Status { member, exchanges: comparisons, .. }: &Status) -> Option<String> {
    let MemberStatus { incomplete_partitions, partitions, exchanges_done: done, exchanges_needed: needed, .. } = *member;
    if incomplete_partitions == 0 {
        return None;
    }

    // The exchange counts cover only the partitions that are still incomplete.
    let remaining = 100 - 100 * u64::from(done.min(needed)) / u64::from(needed).max(1);
    let percent = 100 - (remaining * u64::from(incomplete_partitions)).div_ceil(partitions.max(incomplete_partitions).into());
    let keys: u64 = comparisons.iter().map(|comparison| comparison.keys).sum();
    let bytes = bytes_text(comparisons.iter().map(|comparison| comparison.received_bytes).sum());
    let fetched = if keys == 0 { String::new() } else { format!(", {} ({bytes}) fetched", plural(keys, "key")) };

    Some(format!(
        "{name}: repair {percent}% done ({done} of {needed} exchanges){fetched}; \
         {incomplete_partitions} of {partitions} partitions are incomplete and do not count towards read quorums"
    ))
}

fn peer_warnings(name: &str, Status { member, gossip, .. }: &Status) -> Vec<Finding> {
    let mut warnings = Vec::new();
    let mut warn = |warning: &str, next| warnings.push(Finding { text: format!("{name}: {warning}"), next });

    // A member that has lost its data raises an alarm, with other advice.
    if member.cluster.is_none() && member.alarms.is_empty() {
        let warning = "not in a cluster yet; if it is a member that has lost its data, restart it with `--replace`; otherwise run \
                       `henge form` or `henge cluster join`";
        warn(warning, "start the other peers first");
    }

    if member.scrub_damage > 0 {
        let ranges = plural(member.scrub_damage, "corrupt range");
        let scrubbed = bytes_text(member.scrubbed_bytes);
        warn(&format!("scrub found {ranges} in {scrubbed} since startup; check the disk"), "replace the disk if the count grows");
    }

    if let Some(trouble) = &gossip.clock_trouble {
        warn(trouble, "synchronize the clocks of the peers");
    }
    if gossip.local_health > 0 {
        let warning = format!("running slowly; probing at 1/{} of the normal rate", u32::from(gossip.local_health) + 1);
        warn(&warning, "if it lasts, check this peer's CPU load and network");
    }

    for backlog in member.hints.iter().filter(|target| target.hints > 0) {
        warn(&pending_hints(backlog), "keep the target up; hints are delivered automatically");
    }
    if member.hints_full {
        warn("hint storage is full; rejecting new hints until their targets return", "restart or remove the peers that are down");
    }
    warnings
}

fn pending_hints(HintStatus { name, hints, bytes, oldest_ms, delivered: paid, .. }: &HintStatus) -> String {
    let mut line =
        format!("{} ({}) for {name}, oldest {}", plural(hints, "pending hint"), bytes_text(*bytes), duration_text(*oldest_ms));
    if *paid > 0 {
        line += &format!(", {paid} delivered");
    }
    if *oldest_ms >= HINT_AGE_WARNING_MS {
        line += &format!("; warning: long outage, restart or replace {name}");
    }
    line
}

/// Links that are down although both ends respond, as in a network partition.
fn broken_links(responses: &[Response]) -> impl Iterator<Item = String> {
    let up: BTreeSet<_> = responding(responses).map(|(_, status)| status.member.member).collect();
    responding(responses).filter_map(move |(name, status)| {
        let broken = status.links.iter().filter(|link| !link.up && up.contains(&link.member));
        let targets: Vec<_> = broken.map(|link| link.name.as_str()).collect();
        (!targets.is_empty()).then(|| format!("{name}: no link to {}", targets.join(", ")))
    })
}

/// Members that failure detectors report as suspect or dead, with the observers and durations.
fn suspicions(responses: &[Response]) -> impl Iterator<Item = String> {
    let mut observers: BTreeMap<(&str, &str), Vec<String>> = BTreeMap::new();
    for (name, Status { gossip, links, .. }) in responding(responses) {
        for view in gossip.others.iter().filter(|view| view.state != ViewState::Alive) {
            let member = links.iter().find(|link| link.member == view.member).map_or("a member", |link| link.name.as_str());
            let observer = format!("{name} ({})", duration_text(view.since_ms));
            observers.entry((member, state_text(view.state))).or_default().push(observer);
        }
    }
    observers.into_iter().map(|((member, state), by)| format!("{member} is marked {state} by {}", by.join(", ")))
}
