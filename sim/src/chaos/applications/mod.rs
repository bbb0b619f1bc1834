//! Typical uses of the RESP, HTTP and S3 frontends under faults, each judged by what the manual promises to it.
//!
//! A cluster's first round aims faults at the first owners of its keys. Each later one makes a change of the [`ring`] scenario,
//! with its faults. A round has its own keys, and ends by reading them from the converged cluster.
//!
//! | module | purpose |
//! |---|---|
//! | `round` | runs the clients, injects the faults and collects the violations |
//! | `roster` | the applications of a round, their keys, and the peers of their clients |
//! | `client`, `resp`, `http` | a client and its two protocols |
//! | `outcome` | what a reply implies about a write; the documented error codes |
//! | `watch`, `etags`, `updates` | read-modify-write loops over RESP and HTTP, and their checker |
//! | `collections`, `members`, `expiries` | large sets and hashes, and their two checkers |
//! | `ids`, `locks` | unique ids and leases, each with its checker |
//! | `queue` | job queues at the serial port, and their checker |
//! | `ledger` | logins, carts, counts and rate limiters |
//! | `idioms` | a scenario of its own: TTLs that end, with skewed clocks or across a cut |
//! | `s3` | S3 objects under overwrites and conditional writes, with their client and checkers |

mod client;
mod collections;
mod etags;
mod expiries;
mod http;
pub mod idioms;
mod ids;
mod ledger;
mod locks;
mod members;
mod outcome;
mod queue;
mod resp;
mod roster;
mod round;
mod s3;
pub mod timeouts;
mod updates;
mod watch;

pub use roster::Workload;

use super::capabilities;
use super::nemesis::Summary;
use super::nemesis::faults::Kind;
use super::nemesis::injector::Injector;
use super::program::Program;
use super::ring::{self, Change, Scenario};
use crate::s3_signature::Credentials;
use client::Client;
use outcome::Failure;
use round::Round;
use std::pin::Pin;

/// The supported faults, as often as a first round has them by default: every founder is restarted gracefully once.
pub const FAULTS: [Kind; 8] = [Kind::Term, Kind::Term, Kind::Term, Kind::Term, Kind::Cuts, Kind::Cuts, Kind::Kill, Kind::Pause];

/// Runs these workloads, with these faults in each first round. Otherwise like [`ring::run`].
///
/// # Errors
/// The faults are not among [`FAULTS`].
pub fn run(
    program: &Program,
    options: &ring::Options,
    faults: &[Kind],
    workloads: &[Workload],
    on_round: impl FnMut(&Summary),
) -> Result<impl Future<Output = Summary>, String> {
    if !faults.iter().all(|kind| FAULTS.contains(kind)) {
        return Err("the applications scenario takes the faults term, kill, pause and cuts".to_string());
    }
    let prepare = async move |injector: &mut Injector<'_>, summary: &mut Summary| {
        let applications = Applications::new(injector, workloads, summary).await?;
        let mut round = Round::new(injector, &applications);
        let result = round.run_faults(injector, faults).await;
        round.finish(injector, result, summary).await.map(|()| applications)
    };
    Ok(ring::run_scenario(program, options, prepare, on_round))
}

struct Applications {
    workloads: Vec<Workload>,
    /// Present if the workloads include S3.
    credentials: Option<Credentials>,
}

impl Applications {
    /// Omits the workloads that the release under test cannot serve, and notes that in the summary.
    async fn new(injector: &Injector<'_>, workloads: &[Workload], summary: &mut Summary) -> Result<Applications, String> {
        let mut applications = Applications { workloads: workloads.to_vec(), credentials: None };
        for (workload, flag) in [(Workload::S3, "--s3"), (Workload::Queue, "--resp-serial")] {
            if workloads.contains(&workload)
                && let Err(reason) = capabilities::flag(injector.program, flag).await
            {
                summary.skipped.insert(workload.name(), reason);
                applications.workloads.retain(|other| *other != workload);
            }
        }

        if applications.workloads.contains(&Workload::S3) {
            applications.credentials = Some(s3::create_credentials(injector).await?);
        }
        Ok(applications)
    }
}

impl Scenario for Applications {
    const HAS_FRONTENDS: bool = true;

    async fn run(&mut self, injector: &mut Injector<'_>, change: Change, summary: &mut Summary) -> Result<(), String> {
        let mut round = Round::new(injector, self);
        let result = round.run_change(injector, change).await;
        round.finish(injector, result, summary).await
    }
}

type Task<'a, T> = Pin<Box<dyn Future<Output = Result<T, Failure>> + Send + 'a>>;

/// One use of one key or hash tag, shared by its clients. It records their history.
trait Application: Send + Sync {
    /// Writes the initial data.
    fn prepare<'a>(&'a self, _: &'a mut Client) -> Task<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    /// One iteration of a client's loop. A write is recorded whatever its outcome, and never repeated.
    fn step<'a>(&'a self, client: &'a mut Client) -> Task<'a, ()>;

    /// True if its steps are so costly that on a slow machine they would starve the other applications of its partition.
    fn is_costly(&self) -> bool {
        false
    }

    /// Reads the final state and returns the violations. The clients have stopped, and the cluster has converged.
    fn check<'a>(&'a self, client: &'a mut Client) -> Task<'a, Vec<String>>;

    /// The history, for the report of a failed run.
    fn history(&self) -> String;
}

/// A record that an application's clients share.
#[derive(Default)]
struct Shared<T>(std::sync::Mutex<T>);

impl<T> Shared<T> {
    fn lock(&self) -> std::sync::MutexGuard<'_, T> {
        self.0.lock().expect("no holder panics")
    }
}

fn lines<T: std::fmt::Debug>(entries: &[T]) -> String {
    entries.iter().map(|entry| format!("{entry:?}\n")).collect()
}
