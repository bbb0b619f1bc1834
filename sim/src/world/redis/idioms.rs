//! Runs the everyday [idioms](crate::idioms) against simulated peers.

use super::{Connection, Frontend};
use crate::idioms::{Application, Client, Idiom, Reply};
use crate::oracle::Violation;
use crate::rng::SimRng;
use crate::workload::redis::Request;
use crate::world::World;
use crate::world::tasks::Task;
use henge::unstable::redis::Response;

/// The clients that race for each limiter.
const RIVALS: usize = 2;
/// The longest that a busy frontend takes from the read of a command to its write (microseconds).
const STALL_MAX: u64 = 20_000;

/// A client whose requests each run in a task at another peer.
struct RoamingClient {
    task: Task,
    peers: Vec<usize>,
    rng: SimRng,
}

impl Client for RoamingClient {
    async fn send(&mut self, request: Request) -> Result<Reply, String> {
        let peer = *self.rng.pick(&self.peers);
        let stall = self.rng.below(STALL_MAX);
        let response = self.task.promise(move |world, resolver| {
            world.spawn(peer, async move |task| {
                let frontend = Frontend { stall, ..Frontend::new(task.clone()) };
                let response = Connection::new(&frontend).send(request).await;
                task.effect(|world| resolver.resolve(world, response));
            });
        });
        reply_of(response.await)
    }

    async fn sleep(&mut self, ms: u64) {
        self.task.wait(ms * 1_000).await;
    }

    fn now_ms(&self) -> u64 {
        self.task.true_time() / 1_000
    }

    fn rng(&mut self) -> &mut SimRng {
        &mut self.rng
    }
}

fn reply_of(response: Response) -> Result<Reply, String> {
    Ok(match response {
        Response::Null => Reply::Null,
        Response::Integer(number) => Reply::Integer(number),
        Response::Simple(text) => Reply::Text(text.into()),
        Response::Bulk(bytes) => Reply::Text(String::from_utf8_lossy(&bytes).into()),
        Response::Array(items) => Reply::Array(items.into_iter().map(reply_of).collect::<Result<_, _>>()?),
        other => return Err(format!("a request failed: {other:?}")),
    })
}

impl World {
    /// Runs idioms to their ends, at these peers. Requires: no peer stops, and their clocks are at most `skew_ms` apart.
    pub(crate) fn run_idioms(&mut self, idioms: &[Idiom], peers: &[usize], skew_ms: u64) {
        let applications = Application::all(idioms, skew_ms, RIVALS);
        let mut clients = Vec::new();
        for application in &applications {
            for _ in 0..application.clients {
                let application = application.clone();
                let peers = peers.to_vec();
                clients.push(self.spawn(peers[0], async move |task| {
                    let rng = SimRng::new(task.rng().next_u64(), 0);
                    application.run(&mut RoamingClient { task, peers, rng }).await
                }));
            }
        }

        let mut results = Vec::from_iter(clients.into_iter().filter_map(|client| self.join(client)));
        results.extend(applications.iter().map(|application| application.check()));
        self.violations.extend(results.into_iter().filter_map(Result::err).map(|what| Violation::new("redis", what)));
    }
}
