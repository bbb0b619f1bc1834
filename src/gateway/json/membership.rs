//! The membership and its running change as JSON.

use crate::gateway::text::sort_by_peer_name;
use crate::membership::{MemberReport, RingConfig, RingReport, Snapshot};
use crate::ring::{MemberId, MemberInfo};
use crate::server::names::DisplayNames;
use serde::Serialize;
use serde_json::json;

/// A running change as one peer sees it. Members appear under their display names.
#[derive(Serialize)]
pub(crate) struct RingChange {
    pub(crate) phase: &'static str,
    /// The number of the phase, from 1.
    pub(crate) step: usize,
    pub(crate) rollback: bool,
    pub(crate) joining: Vec<String>,
    pub(crate) leaving: Vec<String>,
    pub(crate) removing: Vec<String>,
    pub(crate) updating: Vec<String>,
    /// N in the old and the target layout.
    pub(crate) replicas_before: u8,
    pub(crate) replicas_after: u8,
    pub(crate) waiting_for: Vec<String>,
    pub(crate) down: Vec<String>,
    pub(crate) pulls_done: u64,
    pub(crate) pulls_total: u64,
}

impl RingChange {
    /// `None` if no change is running.
    pub(crate) fn of(report: &RingReport) -> Option<RingChange> {
        let Snapshot { formed, config } = report.ring.as_ref()?;
        let [replicas_before, replicas_after] = config.replication_factors(formed);
        let transition = config.transition.as_ref()?;

        let mut members: Vec<MemberInfo> = config.all_members().cloned().collect();
        sort_by_peer_name(&mut members, |member| &member.name);
        let names = DisplayNames::new(&members);

        let select = |is_selected: &dyn Fn(MemberId) -> bool| -> Vec<String> {
            members.iter().filter(|member| is_selected(member.member)).map(|member| names.name_of(member.member)).collect()
        };
        let with_role = |role| select(&|member| role_text(config, member) == role);
        let seen = |member| report.members.iter().find(|seen| seen.member.member == member);

        Some(RingChange {
            phase: transition.phase.name(),
            step: transition.phase as usize + 1,
            rollback: transition.is_rollback,
            joining: with_role("joining"),
            leaving: with_role("leaving"),
            removing: with_role("removing"),
            updating: with_role("updating"),
            replicas_before,
            replicas_after,
            waiting_for: select(&|member| seen(member).is_some_and(|seen| seen.is_awaited)),
            down: select(&|member| seen(member).is_some_and(|seen| !seen.is_live)),
            pulls_done: report.members.iter().map(|seen| u64::from(seen.progress.done)).sum(),
            pulls_total: report.members.iter().map(|seen| u64::from(seen.progress.total)).sum(),
        })
    }
}

/// A member's part in the running change, or `member` if it has none.
pub(crate) fn role_text(config: &RingConfig, member: MemberId) -> &'static str {
    let settings = [&config.members[..], config.target()]
        .map(|layout| layout.iter().find(|known| known.member == member).map(|known| (&known.zone, known.weight)));
    match settings {
        _ if !config.is_participant(member) => "removing",
        [None, _] => "joining",
        [_, None] => "leaving",
        [old, new] if old != new => "updating",
        _ => "member",
    }
}

/// One peer's view of the membership. Outside a cluster, the list is empty and the other fields are null.
pub(crate) fn membership_json(report: &RingReport) -> serde_json::Value {
    let config = report.ring.as_ref().map(|ring| &ring.config);
    let member = |MemberReport { member, is_live, protocol, is_awaited, progress }: &MemberReport| {
        Some(json!({
            "name": member.name, "address": member.address, "member": member.member.to_string(),
            "zone": member.zone, "weight": member.weight, "role": role_text(config?, member.member),
            "up": is_live, "protocol": protocol, "awaited": is_awaited, "pulls_done": progress.done, "pulls_total": progress.total,
        }))
    };
    json!({
        "epoch": config.map(|config| config.epoch),
        "protocol": config.map(|config| config.protocol),
        "replicas": report.ring.as_ref().map(|ring| ring.config.replication_factors(&ring.formed)[0]),
        "members": report.members.iter().filter_map(member).collect::<Vec<_>>(),
        "ring_change": RingChange::of(report),
    })
}
