//! `henge cluster wait` and `henge cluster can-stop`, which answer with their exit code.

use super::{Report, Ring, collect, health_of, readiness_of};
use crate::cli::cluster::survey::resolve;
use crate::cli::layout::plural;
use crate::cli::request_flags::parse_ttl;
use crate::cli::{Exit, GlobalArgs, output};
use crate::ring::MemberId;
use crate::server::Ability;
use serde_json::json;
use std::collections::BTreeSet;
use std::io::IsTerminal;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The flags of `henge cluster wait`.
#[derive(clap::Args, Debug)]
pub(in crate::cli) struct WaitArgs {
    /// Give up after this long, with exit code 3: 30s, 15m, 2h [default: never]
    #[arg(long, value_name = "TIME", value_parser = parse_ttl)]
    timeout: Option<u64>,
}

/// The flags of `henge cluster can-stop`.
#[derive(clap::Args, Debug)]
pub(in crate::cli) struct CanStopArgs {
    /// The member, by name, address or id
    #[arg(value_name = "NAME")]
    member: String,
    /// Wait until it can
    #[arg(long)]
    wait: bool,
    /// With --wait, give up after this long: 30s, 15m, 2h [default: never]
    #[arg(long, value_name = "TIME", value_parser = parse_ttl, requires = "wait")]
    timeout: Option<u64>,
}

pub(in crate::cli) async fn wait(args: WaitArgs, global: &GlobalArgs) -> Result<(), Exit> {
    let find_problems =
        |reports: &[Report], ring: &Ring| Ok(health_of(reports, ring).findings().map(|finding| finding.text.clone()).collect());
    let problems = poll(find_problems, args.timeout, global).await?;
    answer(problems, "the cluster is healthy", "the cluster is not healthy", global.json)
}

pub(in crate::cli) async fn can_stop(args: CanStopArgs, global: &GlobalArgs) -> Result<(), Exit> {
    let timeout_ms = if args.wait { args.timeout } else { Some(0) };
    let problems = poll(|reports, ring| obstacles(&args.member, reports, ring), timeout_ms, global).await?;
    answer(problems, &format!("{} can be stopped", args.member), &format!("{} cannot be stopped safely", args.member), global.json)
}

/// Returns as soon as there is no problem, or else the problems at the timeout.
async fn poll(
    find_problems: impl Fn(&[Report], &Ring) -> Result<Vec<String>, Exit>,
    timeout_ms: Option<u64>,
    global: &GlobalArgs,
) -> Result<Vec<String>, Exit> {
    let deadline = timeout_ms.map(|ms| Instant::now() + Duration::from_millis(ms));
    let mut is_announced = false;
    let mut problems = Vec::new();
    loop {
        // A new connection also learns of new members and addresses.
        let survey = async { collect(&global.connect().await?, false).await };
        let result = match deadline.filter(|_| !problems.is_empty()) {
            // The first survey is always completed, so that there is an answer.
            Some(deadline) => timeout_at(deadline, survey).await,
            None => Ok(survey.await),
        };

        problems = match result {
            Ok(Ok((reports, ring))) => find_problems(&reports, &ring)?,
            Ok(Err(exit)) if exit.code == Exit::UNAVAILABLE => vec![exit.message.unwrap_or_default()],
            Ok(Err(exit)) => return Err(exit),
            Err(_) => return Ok(problems),
        };
        if problems.is_empty() || deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            return Ok(problems);
        }

        if !std::mem::replace(&mut is_announced, true) && std::io::stderr().is_terminal() {
            output::eprint_line(format!("waiting: {}", problems[0]));
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn answer(problems: Vec<String>, yes: &str, no: &str, is_json: bool) -> Result<(), Exit> {
    if is_json {
        output::print_line(json!({ "ok": problems.is_empty(), "problems": problems }))?;
    } else if problems.is_empty() {
        output::print_line(yes)?;
    }
    if problems.is_empty() { Ok(()) } else { Err(Exit::new(Exit::UNAVAILABLE, format!("{no}: {}", problems.join("; ")))) }
}

/// Empty if the member is not repairing its log, and every partition keeps a majority of dependable owners without it.
pub(super) fn obstacles(name: &str, reports: &[Report], ring: &Ring) -> Result<Vec<String>, Exit> {
    let Some(topology) = &ring.topology else { return Ok(vec!["no member of a cluster responds".into()]) };
    let stopped = resolve(&ring.members, name)?;
    if topology.partitions_without_majority(|member| member != stopped) > 0 {
        let reason = "with fewer than three replicas, a key needs all of its owners";
        return Err(Exit::new(Exit::REFUSED, format!("{name} can never be stopped without an outage: {reason}")));
    }

    let peers = readiness_of(reports, ring);
    if let Some(peer) = peers.get(&stopped)
        && let Err(obstacle) = peer.can(Ability::Restart)
    {
        return Ok(vec![format!("{name} {obstacle}")]);
    }

    // A minority may be the side that is cut off, while the member serves on the other.
    let is_down = 2 * peers.len() > reports.len() && peers.values().all(|peer| !peer.reachable().contains(&stopped));
    if is_down {
        return Ok(Vec::new());
    }

    let mut problems = Vec::new();
    let mut dependable = BTreeSet::new();
    for report in reports.iter().filter(|report| report.member != stopped) {
        match peers.get(&report.member).map(|peer| peer.can_replace(peers.get(&stopped))) {
            None => problems.push(format!("{} is down", report.name)),
            Some(Err(obstacle)) => problems.push(format!("{} {obstacle}", report.name)),
            Some(Ok(())) if awaits_hints(report.member, reports) => {
                problems.push(format!("{} has yet to receive hints", report.name))
            }
            Some(Ok(())) => _ = dependable.insert(report.member),
        }
    }

    let count_among = |members: &BTreeSet<MemberId>| topology.partitions_without_majority(|member| members.contains(&member));
    let mut count = count_among(&dependable);
    for report in reports.iter().filter(|report| dependable.contains(&report.member)) {
        let linked = peers[&report.member].reachable() & &dependable;
        if linked != dependable {
            problems.push(format!("{} lacks a link to another peer", report.name));
            count = count.max(count_among(&linked));
        }
    }

    if count == 0 {
        return Ok(Vec::new());
    }
    problems.push(format!("{count} of {} would have no majority of their owners", plural(topology.routes().len(), "partition")));
    Ok(problems)
}

/// True if a member may lack an acknowledged write. Only the holders of its hints know that.
fn awaits_hints(member: MemberId, reports: &[Report]) -> bool {
    let mut backlogs = reports.iter().flat_map(|report| &report.response).flat_map(|status| &status.member.hints);
    backlogs.any(|backlog| backlog.member == member && backlog.hints > 0)
}
