//! `henge status`: shows the status of every member.

mod render;
#[cfg(test)]
mod tests;

use super::{Exit, Global, output};
use crate::client::Client;
use crate::gateway::json::status_json;
use crate::message::{Failure, Status};
use crate::ring::Founder;
use crate::server::names::DisplayNames;
use serde_json::json;

/// The flags of `henge status`.
#[derive(clap::Args, Clone, Debug)]
pub struct Args {
    /// Also show sizes, request counts and anti-entropy details, without wrapping lines
    #[arg(long)]
    wide: bool,
}

/// A member and its status response.
struct Report {
    name: String,
    address: String,
    response: Result<Status, Failure>,
}

/// Connects and prints the cluster's status.
pub async fn run(args: Args, global: &Global) -> Result<(), Exit> {
    run_with_client(args, &global.connect().await?, global.json).await
}

/// Runs the command with an existing client.
pub(super) async fn run_with_client(args: Args, client: &Client, json: bool) -> Result<(), Exit> {
    let mut reports = collect(client, json).await?;
    // Natural order: peer-2 before peer-10.
    reports.sort_by(|a, b| (a.name.len(), &a.name).cmp(&(b.name.len(), &b.name)));
    if json {
        return reports.iter().try_for_each(|report| output::print_line(report_json(report)));
    }
    output::print_line(render::render(&reports, args.wide))
}

/// Queries all members concurrently, so that a down peer does not delay the others. Duplicate names are disambiguated in text
/// output only.
async fn collect(client: &Client, json: bool) -> Result<Vec<Report>, Exit> {
    let members = match client.ring_table().await {
        Ok(table) => table.members.clone(),
        // Before bootstrap there is no member list, so report only the connected peer.
        Err(_) => {
            let status = client.status().await?;
            return Ok(vec![Report {
                name: status.member.name.clone(),
                address: status.member.address.clone(),
                response: Ok(status),
            }]);
        }
    };
    let responses: Vec<_> = members
        .iter()
        .cloned()
        .map(|Founder { name, address, .. }| {
            let client = client.clone();
            tokio::spawn(async move {
                let response = client.status_at(&address).await;
                Report { name, address, response }
            })
        })
        .collect();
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
    Ok(reports)
}

fn report_json(Report { name, address, response }: &Report) -> serde_json::Value {
    match response {
        Err(failure) => json!({ "name": name, "address": address, "state": "down", "reason": failure.message }),
        Ok(status) => status_json(name, address, status),
    }
}
