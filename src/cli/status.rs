//! `henge status`: shows the status of every member.

mod followers;
mod indexes;
mod objects;
mod render;
mod security;
#[cfg(test)]
mod tests;
pub(super) mod verdict;
mod warnings;
mod zones;

use super::cluster::survey::inspect;
use super::serial_keys::SerialCounts;
use super::{Exit, GlobalArgs, follow, output, round_trips, shared_options};
use crate::auth::SecurityReport;
use crate::client::Client;
use crate::gateway::health::{Health, Response};
use crate::gateway::json::{RingChange, security_json, status_json};
use crate::gateway::text::sort_by_peer_name;
use crate::gateway::zones::Zones;
use crate::membership::{Impairments, RingReport, RoundTrips, SharedOptions, Topology};
use crate::message::{Failure, FailureKind, MemberStatus, Status};
use crate::object::ObjectUsage;
use crate::ring::{MemberId, MemberInfo};
use crate::server::Readiness;
use crate::server::names::{DisplayNames, describe_stranger};
use crate::system::wall_ms;
use serde_json::json;
use std::collections::BTreeMap;
use tokio::task::JoinSet;

/// The flags of `henge status`.
#[derive(clap::Args, Clone, Debug)]
pub struct Args {
    /// Also show sizes, request counts and anti-entropy details, without wrapping lines
    #[arg(long)]
    wide: bool,
}

/// A member and its status response.
struct Report {
    member: MemberId,
    name: String,
    address: String,
    response: Result<Status, Failure>,
    /// `None` if it is down.
    objects: Option<ObjectUsage>,
    /// `None` if it is down.
    security: Option<SecurityReport>,
    round_trips: RoundTrips,
    warnings: Vec<String>,
    /// The milliseconds by which each follower is behind.
    followers: BTreeMap<String, u64>,
    options: SharedOptions,
    impairments: Impairments,
    serial: Option<SerialCounts>,
}

impl Report {
    fn new(member: MemberId, name: String, address: String, response: Result<Status, Failure>) -> Report {
        Report {
            member,
            name,
            address,
            response,
            objects: None,
            security: None,
            round_trips: RoundTrips::new(),
            warnings: Vec::new(),
            followers: BTreeMap::new(),
            options: SharedOptions::new(),
            impairments: Impairments::default(),
            serial: None,
        }
    }
}

/// The known state of the cluster as a whole.
#[derive(Default)]
struct Ring {
    members: Vec<MemberInfo>,
    change: Option<RingChange>,
    /// `None` unless there are several.
    zones: Option<Zones>,
    topology: Option<Topology>,
}

/// Connects and prints the cluster's status.
pub async fn run(args: Args, global: &GlobalArgs) -> Result<(), Exit> {
    run_with_client(args, &global.connect().await?, global.json).await
}

/// Runs the command with an existing client.
pub(super) async fn run_with_client(args: Args, client: &Client, json: bool) -> Result<(), Exit> {
    let (mut reports, ring) = collect(client, json).await?;
    sort_by_peer_name(&mut reports, |report| &report.name);

    if json {
        return reports.iter().try_for_each(|report| output::print_line(report_json(report, &ring)));
    }
    output::print_line(render::render(&reports, &ring, args.wide))
}

/// Queries all members concurrently, so that a down peer does not delay the others. Duplicate names are disambiguated in text
/// output only.
async fn collect(client: &Client, json: bool) -> Result<(Vec<Report>, Ring), Exit> {
    let mut members = match client.ring_table().await {
        Ok(table) => table.members.clone(),
        // Before bootstrap there is no member list, so report only the connected peer.
        Err(_) => {
            let status = client.status().await?;
            let MemberStatus { member, name, address, .. } = status.member.clone();
            let security = security::fetch(client, &address).await;
            return Ok((vec![Report { security, ..Report::new(member, name, address, Ok(status)) }], Ring::default()));
        }
    };

    // The ring table lacks joiners, and still lists removed members while their replicas are rebuilt.
    let view = first_view(client, &members).await;
    let change = view.as_ref().and_then(RingChange::of);
    if let Some(view) = &view {
        members = view.members.iter().map(|seen| seen.member.clone()).collect();
    }

    let responses: Vec<_> = members.iter().cloned().map(|member| tokio::spawn(ask(client.clone(), member))).collect();
    let mut reports = Vec::new();
    for response in responses {
        reports.push(response.await.map_err(|error| Exit::new(Exit::UNAVAILABLE, error.to_string()))?);
    }

    if !json {
        let names = DisplayNames::new(&members);
        for (report, founder) in reports.iter_mut().zip(&members) {
            report.name = names.name_of(founder.member);
            if let Ok(status) = &mut report.response {
                names.apply(status);
                status.member.name.clone_from(&report.name);
            }
        }
    }

    let topology = view.and_then(|view| view.ring).and_then(|ring| Topology::new(&ring.formed, ring.config, None).ok());
    let zones = topology.as_ref().and_then(|topology| zones::assess(topology, &reports));
    Ok((reports, Ring { members, change, zones, topology }))
}

/// Queries one member. It is down if another peer responds at its address.
async fn ask(client: Client, expected: MemberInfo) -> Report {
    let MemberInfo { member, name, address, .. } = expected.clone();
    let (response, objects, security, round_trips, warnings, followers, options, serial, view) = tokio::join!(
        client.status_at(&address),
        client.object_usage_at(&address),
        security::fetch(&client, &address),
        round_trips::fetch(&client, &address),
        warnings::fetch(&client, &address),
        follow::lags_at(&client, &address),
        shared_options::fetch(&client, &address),
        SerialCounts::fetch(&client, &address),
        inspect(&address, client.connector())
    );

    match response {
        Ok(status) if status.member.member != member => {
            let message = describe_stranger(&expected, status.member.cluster);
            let response = Err(Failure::new(FailureKind::Unavailable, message));
            Report::new(member, name, address, response)
        }
        response => {
            let impairments = view.map(|view| view.impairments()).unwrap_or_default();
            Report {
                member,
                name,
                address,
                response,
                objects: objects.ok(),
                security,
                round_trips,
                warnings,
                followers,
                options,
                impairments,
                serial,
            }
        }
    }
}

fn responses(reports: &[Report]) -> Vec<Response<'_>> {
    reports.iter().map(|report| (&*report.name, report.response.as_ref().map_err(|failure| &*failure.message))).collect()
}

/// The readiness of each member that responds.
fn readiness_of(reports: &[Report], ring: &Ring) -> BTreeMap<MemberId, Readiness> {
    let judge = |report: &Report| Some(Readiness::new(report.response.as_ref().ok()?, report.impairments, ring.topology.as_ref()));
    reports.iter().filter_map(|report| Some((report.member, judge(report)?))).collect()
}

fn health_of(reports: &[Report], ring: &Ring) -> Health {
    let mut health = Health::of(&responses(reports), &readiness_of(reports, ring), ring.topology.as_ref());
    for (name, security) in security::known(reports) {
        health.check_certificates(name, security, (wall_ms() / 1_000) as i64);
    }
    health.compare_options(reports.iter().map(|report| (&*report.name, &report.options)));
    health
}

/// The membership according to the first member that responds.
async fn first_view(client: &Client, members: &[MemberInfo]) -> Option<RingReport> {
    let mut requests = JoinSet::new();
    for MemberInfo { member, address, .. } in members.iter().cloned() {
        let connector = client.connector().clone();
        let is_member = move |report: &RingReport| {
            report.me.member == member && report.ring.as_ref().is_some_and(|ring| ring.config.is_participant(member))
        };
        requests.spawn(async move { inspect(&address, &connector).await.ok().filter(is_member) });
    }

    loop {
        if let Ok(Some(report)) = requests.join_next().await? {
            return Some(report);
        }
    }
}

fn report_json(report: &Report, Ring { change, zones, .. }: &Ring) -> serde_json::Value {
    let Report { member, name, address, response, objects, security, round_trips, options, .. } = report;
    let mut line = match response {
        Err(failure) => json!({ "name": name, "address": address, "state": "down", "reason": failure.message }),
        Ok(status) => status_json(name, address, status),
    };
    for (index, link) in response.iter().flat_map(|status| &status.links).enumerate() {
        let measured = round_trips.iter().find(|(member, _)| *member == link.member);
        line["links"][index]["round_trip_ms"] = json!(measured.map(|(_, ms)| ms));
    }

    let zone = zones.as_ref().and_then(|zones| zones.zone_of(*member));
    line["zone"] = json!(zone.map(|zone| &zone.name));
    line["zone_status"] = json!(zone);
    line["ring_change"] = json!(change);
    line["security"] = json!(security.as_ref().map(security_json));
    line["objects"] = json!(objects);
    line["serial"] = json!(report.serial);
    line["options"] = json!(options);
    line["follower_lags_ms"] = json!(report.followers);
    line["warnings"] = json!(report.warnings);
    line
}
