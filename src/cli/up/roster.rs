//! Matches the peers of a local directory with the members of its cluster, which may have changed since it was formed.

use super::{Args, unused_flags, zones};
use crate::cli::cluster::survey::inspect;
use crate::cli::form::form;
use crate::cli::{Exit, output};
use crate::client::Connector;
use crate::gateway::text::sort_by_peer_name;
use crate::membership::{RingConfig, RingReport};
use crate::ring::MemberInfo;

const PEERS_DEFAULT: u16 = 5;
/// The port ranges of the four protocols are this far apart.
pub(super) const PEERS_MAX: u16 = 100;

/// The numbers of the peers to start. Without `--peers`, an existing cluster keeps its size.
pub(super) fn peer_numbers(args: &Args) -> Vec<u16> {
    let default = args.zones.map_or(PEERS_DEFAULT, |zones| zones::default_peers(zones, args.replicas()));
    match (args.peers, existing_numbers(args)) {
        (None, existing) if !existing.is_empty() => existing,
        (peers, _) => (1..=peers.unwrap_or(default)).collect(),
    }
}

pub(super) fn existing_numbers(args: &Args) -> Vec<u16> {
    (1..=PEERS_MAX).filter(|number| args.dir.join(peer_name(*number)).is_dir()).collect()
}

pub(super) fn peer_name(number: u16) -> String {
    format!("peer-{number}")
}

/// The started peers, by address.
pub(super) struct Roster {
    pub(super) members: Vec<String>,
    /// Empty peers that have yet to join.
    pub(super) joiners: Vec<String>,
    /// True if the cluster was formed just now.
    pub(super) is_new: bool,
}

/// Forms the cluster if there is none, and sorts the running peers into members and joiners. Removed peers are neither.
pub(super) async fn assemble(args: &Args, addresses: Vec<String>, connector: &Connector) -> Result<Roster, Exit> {
    let mut reports = Vec::new();
    for address in &addresses {
        // A peer may learn of its removal and exit at any moment.
        if let Ok(report) = inspect(address, connector).await {
            reports.push(report);
        }
    }

    let Some(newest) = reports.iter().filter_map(|report| report.ring.as_ref()).max_by_key(|ring| ring.config.epoch) else {
        let is_new = form(&addresses, args.replicas(), args.partitions(), connector.clone()).await?.new;
        return Ok(Roster { members: addresses, joiners: Vec::new(), is_new });
    };

    let config = &newest.config;
    check_absent(args, config, &reports)?;
    unused_flags::check_formation(args, newest);

    let mut members = Vec::new();
    let mut joiners = Vec::new();
    for RingReport { me, ring, .. } in &reports {
        if config.is_participant(me.member) {
            members.push(me.address.clone());
        } else if ring.is_none() || config.epoch == 0 {
            match args.peers {
                Some(_) => joiners.push(me.address.clone()),
                None => output::eprint_line(format!("note: {} is not a member; see `henge cluster join --help`", me.name)),
            }
        }
    }

    if config.epoch == 0 {
        // Completes an interrupted bootstrap.
        form(&members, args.replicas(), args.partitions(), connector.clone()).await?;
    }
    Ok(Roster { members, joiners, is_new: false })
}

/// Refuses flags that leave out or move this directory's members. Members that were joined from elsewhere only get a note.
fn check_absent(args: &Args, config: &RingConfig, started: &[RingReport]) -> Result<(), Exit> {
    let mut members: Vec<&MemberInfo> = config.all_members().filter(|member| config.is_participant(member.member)).collect();
    sort_by_peer_name(&mut members, |member| &member.name);
    let is_absent = |member: &&&MemberInfo| started.iter().all(|peer| peer.me.address != member.address);
    let absent: Vec<_> = members.iter().filter(is_absent).collect();
    let omitted: Vec<_> =
        existing_numbers(args).into_iter().filter(|number| *number > args.peers.unwrap_or(PEERS_MAX)).map(peer_name).collect();

    for MemberInfo { member, name, address, .. } in &absent {
        let is_moved = started.iter().any(|peer| peer.me.member == *member);
        if (config.epoch == 0 && (is_moved || args.peers.is_some())) || absent.len() == members.len() || omitted.contains(name) {
            let verb = if config.epoch == 0 { "was formed with" } else { "has" };
            let count = members.len();
            let first = &members[0].address;
            let message = format!(
                "the cluster in this directory {verb} {count} peers starting at {first}, so {name} at {address} would be missing; \
                 use its --peers and --base-port, and `henge cluster leave` to shrink it"
            );
            return Err(Exit::new(Exit::REFUSED, message));
        }
        if !is_moved {
            output::eprint_line(format!("note: {name} ({address}) is also a member, but `henge up` does not run it"));
        }
    }
    Ok(())
}
