//! Turns the operator's request into a command, and refuses it if the peers involved are not in a state to run it.

use super::refused;
use super::survey::{Survey, cluster_of, inspect, resolve};
use crate::cli::Exit;
use crate::client::{Admin, Connector};
use crate::membership::{Command, PROTOCOL, PlanError, RingReport};
use crate::ring::{MemberId, MemberInfo};
use crate::server::check_dial_address;
use std::collections::BTreeSet;

/// A request in the operator's terms: joiners by address, members by name, address or id.
pub(super) enum Intent {
    Join(Vec<String>),
    Leave(Vec<String>),
    Remove(Vec<String>),
    Set { members: Vec<String>, weight: Option<u16>, zone: Option<String>, replicas: Option<u8> },
    Cancel,
    Recover(Vec<String>),
    Upgrade,
}

impl Intent {
    /// Fetches the reports of the peers to join, if any. They must support the `protocol` that the cluster requires.
    pub(super) async fn joiners(&self, protocol: u16, connector: &Connector) -> Result<Vec<RingReport>, Exit> {
        let Intent::Join(addresses) = self else { return Ok(Vec::new()) };

        let mut joiners = Vec::new();
        for address in addresses {
            check_dial_address(address)
                .map_err(|reason| Exit::new(Exit::USAGE, format!("invalid address {address:?}: {reason}; use HOST:PORT")))?;
            let report = inspect(address, connector).await?;
            if Admin::connect_with(address, connector).await?.protocol() < protocol {
                return Err(refused(format!("the cluster requires protocol {protocol}; upgrade henge on {address} first")));
            }

            let advertised = &report.me.address;
            if advertised != address && !inspect(advertised, connector).await.is_ok_and(|found| found.me == report.me) {
                return Err(refused(format!(
                    "{address} advertises {advertised}, but does not respond there; \
                     correct its --advertise, or run this command on a member's host"
                )));
            }
            joiners.push(report);
        }
        Ok(joiners)
    }

    /// The command for the surveyed state; `None` if the cluster is already as requested.
    pub(super) fn command(&self, survey: &Survey, joiners: &[RingReport]) -> Result<Option<Command>, Exit> {
        let current = survey.members();
        let select = |names: &[String]| names.iter().map(|name| resolve(&current, name)).collect::<Result<BTreeSet<_>, _>>();
        let mut target = current.clone();

        match self {
            Intent::Cancel => return Ok(Some(Command::Cancel)),
            Intent::Remove(names) => return removal(survey, select(names)?).map(Some),
            Intent::Recover(names) => return recovery(survey, select(names)?).map(Some),
            Intent::Upgrade if survey.config().protocol >= PROTOCOL => return Ok(None),
            Intent::Upgrade => return upgrade(survey).map(Some),
            Intent::Join(_) => {
                for joiner in joiners {
                    check_joiner(survey, &target, joiner)?;
                    target.push(joiner.me.clone());
                }
            }
            Intent::Leave(names) => {
                let leavers = select(names)?;
                target.retain(|member| !leavers.contains(&member.member));
            }
            Intent::Set { members, weight, zone, replicas } => {
                let selected = select(members)?;
                for member in target.iter_mut().filter(|member| selected.contains(&member.member)) {
                    member.weight = weight.unwrap_or(member.weight);
                    member.zone = zone.as_ref().unwrap_or(&member.zone).clone();
                }
                if let Some(replicas) = replicas.filter(|replicas| *replicas != survey.topology.old().configured_replicas()) {
                    return check_ready(survey).map(|()| Some(Command::Replicate(target, replicas)));
                }
            }
        }

        if target == current && survey.config().phase().is_none() {
            return Ok(None);
        }
        check_ready(survey).map(|()| Some(Command::Reshape(target)))
    }
}

/// Refuses a peer that cannot join. `target` holds the members and the joiners that were accepted before this one.
fn check_joiner(survey: &Survey, target: &[MemberInfo], joiner: &RingReport) -> Result<(), Exit> {
    let MemberInfo { member, name, address, .. } = &joiner.me;
    let reason = if survey.config().is_participant(*member) {
        "it is already a member".to_string()
    } else if let Some(cluster) = cluster_of(joiner) {
        let relation = if Some(cluster) == cluster_of(survey.view()) { "was removed from" } else { "belongs to another" };
        format!("it {relation} cluster ({cluster}) and may hold data; start it with an empty --dir")
    } else if let Some(other) = target.iter().find(|other| other.name == *name || other.address == *address) {
        if other.member == *member {
            return Err(Exit::new(Exit::USAGE, format!("{name} ({address}) is listed twice; list each peer once")));
        }
        let (field, flag) = if other.address == *address { ("address", "--advertise") } else { ("name", "--name") };
        let remedy = match survey.down().contains(&other.member) {
            true => format!(
                "if that member has lost its data, restart this peer with `--replace {}`, or run `henge cluster remove`",
                other.name
            ),
            false => format!("restart it with another {flag}"),
        };
        format!("{} ({}) has the same {field}; {remedy}", other.name, other.address)
    } else {
        return Ok(());
    };
    Err(refused(format!("{name} ({address}) cannot join: {reason}")))
}

/// A planned change needs an idle cluster whose members are all linked.
fn check_ready(survey: &Survey) -> Result<(), Exit> {
    if let Some(phase) = survey.config().phase() {
        return Err(refused(PlanError::Busy(phase)));
    }
    if survey.down().is_empty() {
        return Ok(());
    }

    let message = format!(
        "this change needs every member, but {} cannot reach {}; start what is down, or run `henge cluster remove` if it is lost",
        survey.view().me.name,
        survey.names(survey.down())
    );
    Err(Exit::new(Exit::UNAVAILABLE, message))
}

fn upgrade(survey: &Survey) -> Result<Command, Exit> {
    check_ready(survey)?;

    let outdated = survey.view().members.iter().filter(|seen| seen.protocol.is_some_and(|protocol| protocol < PROTOCOL));
    match survey.names(outdated.map(|seen| seen.member.member)).as_str() {
        "" => Ok(Command::Upgrade(PROTOCOL)),
        names => Err(refused(format!("every member must support protocol {PROTOCOL}; upgrade henge on {names} first"))),
    }
}

fn check_dead(survey: &Survey, lost: &BTreeSet<MemberId>) -> Result<(), Exit> {
    let down = survey.down();
    match lost.iter().find(|member| !down.contains(member) || survey.reports.contains_key(member)) {
        Some(live) => Err(refused(format!("{} is running; use `henge cluster leave`, or stop it first", survey.names([*live])))),
        None => Ok(()),
    }
}

/// True if the contact can reach a majority of the voters.
pub(super) fn has_majority(survey: &Survey) -> bool {
    let voters = survey.config().voters();
    let down = survey.down();
    voters.iter().filter(|voter| !down.contains(voter)).count() > voters.len() / 2
}

fn removal(survey: &Survey, lost: BTreeSet<MemberId>) -> Result<Command, Exit> {
    check_dead(survey, &lost)?;
    if !has_majority(survey) {
        let message = format!(
            "no majority of the members is reachable (down: {}); \
             start them, or run `henge cluster recover --force` if they are lost",
            survey.names(survey.down())
        );
        return Err(Exit::new(Exit::UNAVAILABLE, message));
    }
    Ok(Command::Remove(lost))
}

fn recovery(survey: &Survey, named: BTreeSet<MemberId>) -> Result<Command, Exit> {
    let down = BTreeSet::from_iter(survey.down());
    let lost = if named.is_empty() { down.clone() } else { named };
    if lost.is_empty() {
        return Err(refused("every member is up, so there is nothing to recover from"));
    }
    check_dead(survey, &lost)?;

    if lost != down {
        let message = format!("a recovery needs every survivor; start, or also name as lost: {}", survey.names(&down - &lost));
        return Err(Exit::new(Exit::UNAVAILABLE, message));
    }
    Ok(Command::Recover(lost))
}
