//! Collects the members' views of the ring.

use super::refused;
use crate::cli::Exit;
use crate::client::{Admin, ClientError, Connector};
use crate::membership::{AdminReply, AdminRequest, PartitionUsage, RingConfig, RingReport, Snapshot, Topology};
use crate::ring::{Change, ClusterId, MemberId, MemberInfo};
use crate::server::names::DisplayNames;
use std::collections::BTreeMap;
use tokio::task::JoinSet;

/// The length of the id prefix that tables show, and the shortest one that selects a member.
pub(super) const ID_DIGITS: usize = 8;

/// The newest configuration that a reachable member knows, and the reports of all that responded.
pub(in crate::cli) struct Survey {
    pub(super) formed: Change,
    pub(super) topology: Topology,
    pub(super) reports: BTreeMap<MemberId, RingReport>,
    /// The member whose view counts. It receives the proposal.
    pub(super) contact: MemberId,
    /// The address at which the contact responded.
    contact_address: String,
}

/// Fetches one peer's report.
pub(in crate::cli) async fn inspect(address: &str, connector: &Connector) -> Result<RingReport, Exit> {
    match Admin::connect_with(address, connector).await?.request(AdminRequest::Inspect).await? {
        AdminReply::Report(report) => Ok(*report),
        other => Err(unexpected_reply(address, other)),
    }
}

pub(in crate::cli) fn unexpected_reply(address: &str, reply: AdminReply) -> Exit {
    match reply {
        AdminReply::Refused(reason) => refused(format!("{address}: {reason}")),
        _ => refused(format!("{address} sent an unexpected response; check its version")),
    }
}

pub(super) fn cluster_of(report: &RingReport) -> Option<ClusterId> {
    report.ring.as_ref().map(|Snapshot { formed: Change::Formed { cluster, .. }, .. }| *cluster)
}

impl Survey {
    /// Asks the first of `contacts` that is in a cluster, then all members concurrently.
    pub(in crate::cli) async fn take(contacts: &[String], connector: &Connector) -> Result<Survey, Exit> {
        let (address, first) = first_member(contacts, connector).await?;

        let mut requests = JoinSet::new();
        for other in first.members.iter().filter(|other| other.member.member != first.me.member) {
            let address = other.member.address.clone();
            let connector = connector.clone();
            requests.spawn(async move { inspect(&address, &connector).await.map(|report| (address, report)) });
        }

        let mut responses: Vec<_> = requests.join_all().await.into_iter().flatten().collect();
        responses.retain(|(_, report)| cluster_of(report) == cluster_of(&first));
        responses.push((address, first));
        Survey::from_responses(responses)
    }

    /// Prefers the view of a voter, since a command may evict a joiner, and among equals the last response.
    pub(super) fn from_responses(responses: Vec<(String, RingReport)>) -> Result<Survey, Exit> {
        let views = responses.iter().filter_map(|(address, report)| Some((report.me.member, address, report.ring.as_ref()?)));
        let best = views.max_by_key(|(member, _, ring)| (ring.config.epoch, ring.config.voters().contains(member)));
        let (member, address, Snapshot { formed, config }) = best.ok_or(ClientError::NoAddress)?;

        Ok(Survey {
            formed: formed.clone(),
            topology: Topology::new(formed, config.clone(), None).map_err(refused)?,
            contact: member,
            contact_address: address.clone(),
            reports: responses.into_iter().map(|(_, report)| (report.me.member, report)).collect(),
        })
    }

    pub(in crate::cli) fn config(&self) -> &RingConfig {
        self.topology.config()
    }

    pub(super) fn view(&self) -> &RingReport {
        &self.reports[&self.contact]
    }

    /// The participants, at their current addresses.
    pub(in crate::cli) fn members(&self) -> Vec<MemberInfo> {
        let current = |member: &MemberInfo| {
            let seen = self.view().members.iter().map(|seen| &seen.member).find(|seen| seen.member == member.member);
            MemberInfo { address: seen.unwrap_or(member).address.clone(), ..member.clone() }
        };
        self.config().all_members().filter(|member| self.config().is_participant(member.member)).map(current).collect()
    }

    pub(in crate::cli) fn has_responded(&self, member: MemberId) -> bool {
        self.reports.contains_key(&member)
    }

    /// The addresses at which the cluster may respond, the best first.
    pub(super) fn contacts(&self) -> Vec<String> {
        let others = self.members().into_iter().map(|member| member.address).filter(|address| *address != self.contact_address);
        std::iter::once(self.contact_address.clone()).chain(others).collect()
    }

    /// The participants that the contact cannot reach.
    pub(super) fn down(&self) -> Vec<MemberId> {
        self.view().members.iter().filter(|seen| !seen.is_live).map(|seen| seen.member.member).collect()
    }

    /// A member's replica of a partition, if it reported one.
    pub(super) fn usage(&self, member: MemberId, partition: u16) -> Option<&PartitionUsage> {
        self.reports.get(&member)?.partitions.iter().find(|usage| usage.partition == partition)
    }

    /// The display names of members, separated by commas.
    pub(super) fn names(&self, members: impl IntoIterator<Item = MemberId>) -> String {
        let names = DisplayNames::new(&self.members());
        let mut names: Vec<_> = members.into_iter().map(|member| names.name_of(member)).collect();
        names.sort();
        names.join(", ")
    }
}

async fn first_member(contacts: &[String], connector: &Connector) -> Result<(String, RingReport), Exit> {
    let mut errors = Vec::new();
    for address in contacts {
        match inspect(address, connector).await {
            Ok(report) if report.ring.is_some() => return Ok((address.clone(), report)),
            Ok(_) => {
                let message = format!(
                    "{address} belongs to no cluster yet; use the address of a member, or for a new cluster run `henge form`"
                );
                errors.push(Exit::new(Exit::UNAVAILABLE, message));
            }
            Err(error) => errors.push(error),
        }
    }

    let code = errors.iter().map(|error| error.code).max().ok_or(ClientError::NoAddress)?;
    Err(Exit::new(code, errors.into_iter().filter_map(|error| error.message).collect::<Vec<_>>().join("; ")))
}

/// Finds a member by name, display name, address or id prefix. Exit code 2 unless exactly one matches.
pub(in crate::cli) fn resolve(members: &[MemberInfo], text: &str) -> Result<MemberId, Exit> {
    let names = DisplayNames::new(members);
    let is_match = |member: &&MemberInfo| {
        let is_id = text.len() >= ID_DIGITS && member.member.to_string().starts_with(text);
        is_id || member.name == text || member.address == text || names.name_of(member.member) == text
    };
    let matching: Vec<&MemberInfo> = members.iter().filter(is_match).collect();

    let candidates = match matching.as_slice() {
        [member] => return Ok(member.member),
        [] => members.iter().collect(),
        _ => matching.clone(),
    };

    let mut known: Vec<_> =
        candidates.iter().map(|member| format!("{} ({})", names.name_of(member.member), member.address)).collect();
    known.sort();
    Err(Exit::new(Exit::USAGE, format!("{text} matches {} members; use one of: {}", matching.len(), known.join(", "))))
}
