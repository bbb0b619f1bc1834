//! `henge form`: bootstraps a cluster from running peers.

use super::cluster::survey::inspect;
use super::layout::plural;
use super::{Exit, GlobalArgs, output, shared_hosts};
use crate::client::{Admin, Client, Connector};
use crate::limits;
use crate::membership::{PROTOCOL, RingConfig};
use crate::message::{Description, Failure};
use crate::ring::{Change, ClusterId, MemberInfo};
use crate::server::names::DisplayNames;
use std::collections::BTreeMap;

/// The flags of `henge form`.
#[derive(clap::Args, Debug)]
pub struct Args {
    /// Initial members, each as the HOST:PORT at which other peers reach it
    #[arg(required = true, value_name = "ADDR", value_delimiter = ',')]
    founders: Vec<String>,
    /// Replication factor (N); `henge cluster set --replicas` changes it later [default: 3]
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=i64::from(limits::REPLICAS_MAX)))]
    replicas: Option<u8>,
    /// Number of partitions: a power of two; cannot be changed later [default: 256]
    #[arg(long, value_parser = parse_partitions)]
    partitions: Option<u16>,
}

/// Bootstraps the cluster and prints the result.
pub async fn run(args: Args, global: &GlobalArgs) -> Result<(), Exit> {
    let replicas = args.replicas.unwrap_or(limits::REPLICAS_DEFAULT);
    let partitions = args.partitions.unwrap_or(limits::PARTITIONS_DEFAULT);
    let formed = form(&args.founders, replicas, partitions, global.connector()?).await?;

    let Change::Formed { cluster, partitions, founders, .. } = &formed.change;
    let replicas = formed.replicas;
    if let Some(asked) = args.replicas.filter(|asked| *asked != replicas) {
        output::eprint_line(format!(
            "warning: --replicas has no effect, since the cluster exists with N = {replicas}; run `henge cluster set --replicas {asked}`"
        ));
    }
    if args.partitions.is_some_and(|asked| asked != *partitions) {
        output::eprint_line(format!(
            "warning: --partitions has no effect, since the cluster exists with {partitions}; a new one can be filled from a backup"
        ));
    }

    let names = DisplayNames::new(founders);
    if formed.new
        && let Some(duplicate) = founders.iter().find(|founder| names.name_of(founder.member) != founder.name)
    {
        let name = &duplicate.name;
        let display_name = names.name_of(duplicate.member);
        output::eprint_line(format!(
            "warning: several peers are named {name:?} (see `serve --name`); status and metrics show them like {display_name:?}"
        ));
    }
    if let Some(warning) = too_few_partitions(*partitions, replicas, formed.members)
        && formed.new
    {
        output::eprint_line(format!("warning: {warning}"));
    }

    let is_split = formed.bootstrapped.is_empty() && has_missing_links(&args.founders, global.connector()?).await;
    if is_split {
        output::eprint_line(format!(
            "warning: some of these peers are not linked; if their addresses have changed, restart them with `henge serve --seeds {}`",
            args.founders.join(",")
        ));
    }

    if global.json {
        output::print_line(serde_json::json!({
            "cluster": cluster.to_string(), "replicas": replicas, "partitions": partitions,
            "peers": formed.members, "new": formed.new, "taken_in": formed.bootstrapped,
        }))?;
        return Ok(());
    }

    match (formed.new, formed.bootstrapped.len()) {
        (true, count) => output::print_line(format!(
            "cluster {cluster} formed: {}, {}, {}",
            plural(count, "peer"),
            plural(replicas, "replica"),
            plural(partitions, "partition")
        ))?,
        (false, 0) if is_split => output::print_line(format!("cluster {cluster} already exists"))?,
        (false, 0) => output::print_line(format!("cluster {cluster} already exists; nothing to do"))?,
        (false, _) => output::print_line(format!(
            "cluster {cluster} already exists; completed the bootstrap on {}",
            formed.bootstrapped.join(", ")
        ))?,
    }
    Ok(())
}

/// With fewer, one partition more or less changes a peer's load by over a tenth.
const PARTITIONS_PER_PEER_MIN: usize = 10;

/// A warning if the partitions are too few to share evenly.
pub(super) fn too_few_partitions(partitions: u16, replicas: u8, members: usize) -> Option<String> {
    let needed =
        (members * PARTITIONS_PER_PEER_MIN).div_ceil(replicas.into()).next_power_of_two().min(limits::PARTITIONS_MAX.into());
    (members > usize::from(replicas) && usize::from(partitions) < needed).then(|| {
        format!(
            "with {}, the load of {members} peers will be uneven; a new cluster of this size needs --partitions {needed} or more, \
             and can be filled from a backup",
            plural(partitions, "partition")
        )
    })
}

/// True if two of these peers respond but have no link to each other.
async fn has_missing_links(addresses: &[String], connector: Connector) -> bool {
    let Ok(client) = Client::connect_with(addresses, connector).await else { return false };
    let mut links = BTreeMap::new();
    for address in addresses {
        if let Ok(status) = client.status_at(address).await {
            links.insert(status.member.member, status.links);
        }
    }
    links.values().flatten().any(|link| !link.up && links.contains_key(&link.member))
}

/// The result of a bootstrap.
pub(super) struct Formed {
    /// The bootstrap record (membership change 0).
    change: Change,
    /// The number of members now.
    members: usize,
    /// N, once the running ring change has ended.
    replicas: u8,
    /// True if this call created the record.
    pub(super) new: bool,
    /// The peers that applied the record during this call.
    pub(super) bootstrapped: Vec<String>,
}

/// Fetches each peer's identity, finds or creates the bootstrap record, and sends it to the peers that lack it.
///
/// Each peer stores the record durably before the next receives it, so an interrupted call can be repeated with the same result.
pub(super) async fn form(addresses: &[String], replicas: u8, partitions: u16, connector: Connector) -> Result<Formed, Exit> {
    if addresses.len() > limits::MEMBERS_MAX {
        return Err(Exit::new(Exit::USAGE, format!("a cluster has at most {} peers", limits::MEMBERS_MAX)));
    }

    let client = Client::connect_with(addresses, connector.clone()).await?;
    let mut descriptions = Vec::new();
    for address in addresses {
        let description = client
            .describe_at(address)
            .await
            .map_err(|failure| Exit::new(Exit::UNAVAILABLE, format!("{address}: {}; no cluster was formed", failure.message)))?;
        descriptions.push((address.clone(), description));
    }
    check_distinct(&descriptions)?;

    let (change, new) = match existing_bootstrap(&descriptions)? {
        Some(change) => (change, false),
        None => {
            shared_hosts::check(descriptions.iter().map(|(_, description)| &description.info))?;
            (new_change(&descriptions, replicas, partitions, initial_protocol(addresses, &connector).await?), true)
        }
    };
    let config = newest_config(&descriptions, &change, &connector).await;
    check_members(&descriptions, &change, &config)?;

    let mut bootstrapped = Vec::new();
    for (address, description) in &descriptions {
        // A joiner gets its configuration from the members.
        if description.changes.is_empty() && !config.is_joining(description.info.member) {
            client.form_at(address, change.clone()).await.map_err(|failure| bootstrap_failed(address, &bootstrapped, failure))?;
            bootstrapped.push(address.clone());
        }
    }

    let [_, replicas] = config.replication_factors(&change);
    Ok(Formed { change, members: config.participants().count(), replicas, new, bootstrapped })
}

/// The protocol that a new cluster requires: the newest that all founders have.
async fn initial_protocol(addresses: &[String], connector: &Connector) -> Result<u16, Exit> {
    let mut common = PROTOCOL;
    for address in addresses {
        let protocol = Admin::connect_with(address, connector).await?.protocol();
        if protocol < PROTOCOL {
            output::eprint_line(format!("warning: {address} runs an older release; upgrade it, and run `henge cluster upgrade`"));
        }
        common = common.min(protocol);
    }
    Ok(common)
}

/// The newest configuration among these peers.
async fn newest_config(descriptions: &[(String, Description)], change: &Change, connector: &Connector) -> RingConfig {
    let mut newest = RingConfig::initial(change);
    for (address, _) in descriptions.iter().filter(|(_, description)| !description.changes.is_empty()) {
        if let Some(ring) = inspect(address, connector).await.ok().and_then(|report| report.ring) {
            newest = std::cmp::max_by_key(newest, ring.config, |config| config.epoch);
        }
    }
    newest
}

fn bootstrap_failed(address: &str, bootstrapped: &[String], failure: Failure) -> Exit {
    if failure.is_permission_denied() {
        return failure.into();
    }
    let progress = if bootstrapped.is_empty() { String::new() } else { format!("; it succeeded on {}", bootstrapped.join(", ")) };
    Exit::new(Exit::UNAVAILABLE, format!("bootstrap failed on {address}: {failure}{progress}; run the same command again"))
}

/// Rejects duplicate member ids and advertised addresses.
fn check_distinct(descriptions: &[(String, Description)]) -> Result<(), Exit> {
    let mut members = BTreeMap::new();
    let mut addresses = BTreeMap::new();
    for (address, Description { info: founder, .. }) in descriptions {
        if let Some(first) = members.insert(founder.member, address) {
            let message = format!("{first} and {address} are the same peer (member {}); list each peer once", founder.member);
            return Err(Exit::new(Exit::USAGE, message));
        }
        if let Some(first) = addresses.insert(&founder.address, address) {
            let message =
                format!("{first} and {address} both advertise {}; give each a distinct --advertise address", founder.address);
            return Err(Exit::new(Exit::REFUSED, message));
        }
    }
    Ok(())
}

/// The bootstrap record that any of the peers already holds. Fails if their records differ.
fn existing_bootstrap(descriptions: &[(String, Description)]) -> Result<Option<Change>, Exit> {
    let mut found: Option<(&String, &Change)> = None;
    for (address, description) in descriptions {
        let Some(change) = description.changes.first() else { continue };
        match found {
            None => found = Some((address, change)),
            Some((first, known)) if cluster(known) != cluster(change) => {
                let message = format!(
                    "{first} belongs to cluster {} and {address} to cluster {}; a peer cannot change clusters, so \
                     list peers of only one cluster",
                    cluster(known),
                    cluster(change)
                );
                return Err(Exit::new(Exit::REFUSED, message));
            }
            Some((first, known)) if known != change => {
                let message = format!(
                    "{first} and {address} have different bootstrap records for cluster {}; check both data directories for changes",
                    cluster(known)
                );
                return Err(Exit::new(Exit::REFUSED, message));
            }
            Some(_) => {}
        }
    }
    Ok(found.map(|(_, change)| change.clone()))
}

/// Checks that every listed peer is a member and can be given the bootstrap record.
fn check_members(descriptions: &[(String, Description)], change: &Change, config: &RingConfig) -> Result<(), Exit> {
    let Change::Formed { cluster, secret, .. } = change;
    for (address, Description { info: founder, changes, .. }) in descriptions {
        if !config.is_participant(founder.member) {
            let message = format!(
                "{address} (member {}) is not a member of the existing cluster {cluster}; \
                 list only its members, and add peers with `henge cluster join`",
                founder.member
            );
            return Err(Exit::new(Exit::REFUSED, message));
        }
        if changes.is_empty() && *secret == [0; 16] {
            let message = format!(
                "cannot bootstrap {address}: cluster {cluster} requires authentication to share its bootstrap record; \
                 use a peer's --secret-file and TLS files, without a token"
            );
            return Err(Exit::new(Exit::REFUSED, message));
        }
    }
    Ok(())
}

fn cluster(change: &Change) -> ClusterId {
    let Change::Formed { cluster, .. } = change;
    *cluster
}

/// Creates a bootstrap record. The replication factor is kept even if it exceeds the peer count, to leave room for growth.
fn new_change(descriptions: &[(String, Description)], replicas: u8, partitions: u16, protocol: u16) -> Change {
    let founders: Vec<MemberInfo> = descriptions.iter().map(|(_, description)| description.info.clone()).collect();
    Change::Formed {
        cluster: ClusterId::with_protocol(rand::random(), protocol),
        secret: rand::random(),
        partitions,
        replicas,
        placement_rule: limits::PLACEMENT_RULE,
        founders,
    }
}

pub(super) fn parse_partitions(text: &str) -> Result<u16, String> {
    match text.parse() {
        Ok(count @ 1..=limits::PARTITIONS_MAX) if u16::is_power_of_two(count) => Ok(count),
        _ => Err(format!("expected a power of two from 1 to {}", limits::PARTITIONS_MAX)),
    }
}
