//! Transactions under faults, judged by [`crate::linearizability`].
//!
//! A cluster's first round injects faults into a fixed ring. Each later one makes a change of the [`ring`] scenario, with its
//! faults. A round has its own keys, loses at most one disk, and ends by reading all its keys.

mod clients;
mod route;

use super::cluster::name;
use super::nemesis::Summary;
use super::nemesis::faults::{Kind, Step};
use super::nemesis::injector::Injector;
use super::nemesis::round_check::{converge, wait_for_links};
use super::program::Program;
use super::ring::{self, Change, Scenario};
use clients::Clients;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The supported faults, as often as a first round has them by default.
pub const FAULTS: [Kind; 9] =
    [Kind::Kill, Kind::Kill, Kind::Cuts, Kind::Cuts, Kind::Cuts, Kind::Cuts, Kind::Pause, Kind::Reset, Kind::Wipe];

/// Exceeds the clients' timeout, so that some outcomes are unknown.
const CUT_DURATION: Duration = Duration::from_millis(1_200);
/// Added to every link, so that faults fall between the steps of a consensus round.
const LINK_DELAY: Duration = Duration::from_millis(2);

/// Runs the scenario with these faults in each first round. Otherwise like [`ring::run`].
///
/// # Errors
/// The faults are not among [`FAULTS`], or would lose more than one disk.
pub fn run(
    program: &Program,
    options: &ring::Options,
    faults: &[Kind],
    on_round: impl FnMut(&Summary),
) -> Result<impl Future<Output = Summary>, String> {
    if !faults.iter().all(|kind| FAULTS.contains(kind)) || faults.iter().filter(|kind| **kind == Kind::Wipe).count() > 1 {
        return Err("the transactions scenario takes the faults kill, cuts, pause, reset and at most one wipe".to_string());
    }
    let prepare = async move |injector: &mut Injector<'_>, summary: &mut Summary| {
        let mut round = Round::start(injector).await?;
        let result = round.inject(injector, faults.to_vec()).await;
        round.finish(injector, result, summary).await.map(|()| Transactions)
    };
    Ok(ring::run_scenario(program, options, prepare, on_round))
}

struct Transactions;

impl Scenario for Transactions {
    async fn run(&mut self, injector: &mut Injector<'_>, change: Change, summary: &mut Summary) -> Result<(), String> {
        // The last round's lost disk must be repaired before another is lost.
        converge(injector).await?;
        let mut round = Round::start(injector).await?;
        let result = match change.execute(injector, &[], &mut round.log).await {
            Ok(members) => ring::adopt_ring(injector, members[0]).await.map(drop),
            Err(error) => Err(error),
        };
        round.finish(injector, result, summary).await
    }
}

struct Round {
    clients: Clients,
    started_at: Instant,
    log: Vec<String>,
}

impl Round {
    async fn start(injector: &mut Injector<'_>) -> Result<Round, String> {
        let clients = Clients::start(injector).await?;
        clients.wait_for_progress().await?;
        Ok(Round { clients, started_at: Instant::now(), log: Vec::new() })
    }

    /// Injects the faults in random order. Transactions must resume after each.
    async fn inject(&mut self, injector: &mut Injector<'_>, mut faults: Vec<Kind>) -> Result<(), String> {
        injector.rng.shuffle(&mut faults);
        for kind in faults {
            let mut members = injector.members();
            injector.rng.shuffle(&mut members);
            injector.cluster.links().for_each(|link| injector.cluster.link_faults().delay(link, LINK_DELAY));
            self.log.push(format!("{} {}", kind.name(), name(members[0])));
            match kind {
                Kind::Cuts => cut(injector, &members).await?,
                Kind::Wipe => injector.wipe(members[0], members[1]).await?,
                _ => injector.execute(&Step::Inject(kind, members[0])).await?,
            }
            self.clients.wait_for_progress().await?;
        }
        Ok(())
    }

    /// Checks the history even if the round failed, since a violation may be the cause.
    async fn finish(self, injector: &mut Injector<'_>, result: Result<(), String>, summary: &mut Summary) -> Result<(), String> {
        let Round { mut clients, started_at, log } = self;
        summary.last_round = format!("{:.1} s of {}", started_at.elapsed().as_secs_f64(), log.join(", "));
        let healed_at = Instant::now();
        let result = async {
            result?;
            injector.cluster.clear_faults().await?;
            wait_for_links(injector).await?;
            clients.wait_for_progress().await?;
            clients.stop_and_read_all().await
        };
        let mut problems = Vec::from_iter(result.await.err());
        let report = clients.check(summary).await?;
        summary.last_round += &format!("; {report}");
        summary.longest_healing = summary.longest_healing.max(healed_at.elapsed());
        summary.rounds += 1;
        if let Some(first) = report.violations.first().and_then(|violation| violation.lines().next()) {
            let path = injector.cluster.dir().join("transactions.txt");
            std::fs::write(&path, report.violations.join("\n\n")).map_err(|error| format!("{first}; cannot save it: {error}"))?;
            problems.push(format!("VIOLATED {first}; see {}", path.display()));
        }
        if report.undecided > 0 {
            problems.push(format!("undecided: {} groups of keys exceeded the checker's budget", report.undecided));
        }
        problems.extend(injector.cluster.crashes());
        if problems.is_empty() { Ok(()) } else { Err(problems.join("\n")) }
    }
}

/// Cuts the first member off from some or all others. A partial cut leaves competing proposers that each reach a majority.
async fn cut(injector: &mut Injector<'_>, members: &[usize]) -> Result<(), String> {
    let others = &members[1..=injector.rng.between(1, members.len() as u64 - 1) as usize];
    let outbound = injector.cluster.links().filter(|link| link.from == members[0] && others.contains(&link.to));
    let links = outbound.flat_map(|link| [link, link.reverse()]).collect();
    injector.execute(&Step::Cut(links)).await?;
    // Peers notice a broken connection at once, but a stalled one only after seconds.
    injector.cluster.link_faults().reset();
    sleep(CUT_DURATION).await;
    injector.cluster.link_faults().heal();
    Ok(())
}
