//! Runs the everyday [idioms](crate::idioms) against simulated peers.

use super::{Connection, Frontend, violation};
use crate::idioms::ledger::{Ending, SHORT_TTL_MS};
use crate::idioms::splits::Step;
use crate::idioms::{Application, Client, Idiom, Reply};
use crate::oracle::Violation;
use crate::oracle::redis::Outcome;
use crate::rng::SimRng;
use crate::workload::redis::Request;
use crate::world::World;
use crate::world::sites::LOCAL;
use crate::world::tasks::Task;
use henge::unstable::redis::{Quorums, Response};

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
        // Only without a stall is an increment a transaction.
        let stall = if self.rng.chance(0.3) { 0 } else { self.rng.below(STALL_MAX) };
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
    /// Runs one scripted request, and checks its reply.
    pub(crate) fn run_step(&mut self, step: &Step, quorums: Quorums) {
        let request = step.request.clone();
        let send = async move |task| Connection::with_quorums(&Frontend::new(task), quorums).send(request).await;
        let reply = self.run_task(step.peer, send).map_or_else(|| Err("no reply".to_string()), reply_of);
        self.violations.extend(step.check(reply).err().map(|what| Violation::new("redis", what)));
    }

    pub(super) fn start_ledger_request(&mut self, node: usize, rng: &mut SimRng, on_end: impl FnOnce(&mut World) + 'static) {
        let (ticket, request) = self.redis.ledger.begin("ledger", rng);
        // A write with W = 1 may have no other copy.
        let may_lose_disks =
            self.plan.disasters.interval.is_some() || self.plan.ring.as_ref().is_some_and(|ring| ring.loses_members());
        let quorums = if !may_lose_disks && rng.chance(0.4) { LOCAL } else { Quorums::default() };

        let send = async move |task: Task| {
            let ending = match Connection::with_quorums(&Frontend::new(task.clone()), quorums).send(request).await.into() {
                Outcome::Replied(response) => reply_of(response).map(Ending::Replied),
                Outcome::Refused => Ok(Ending::Refused),
                Outcome::Unknown => Ok(Ending::Unknown),
            };
            task.effect(move |world| match ending {
                Ok(ending) => world.redis.ledger.end(ticket, ending),
                Err(what) => world.violations.push(Violation::new("redis", what)),
            });
        };
        self.spawn_then(node, send, on_end);
    }

    pub(super) fn audit_ledger(&mut self) {
        let keys = self.redis.ledger.keys();
        if !keys.is_empty() {
            self.run_to(self.time + (SHORT_TTL_MS + 2 * self.plan.skew_ms_max) * 1_000);
        }

        for key in keys {
            if let Some(response) = self.query_converged(key.final_read())
                && !self.has_lost_majority(self.partition_of(key.name.as_bytes()))
            {
                let result = reply_of(response).and_then(|last| key.check(&last, self.disks_lost > 0));
                self.violations.extend(violation(&key.name, result));
            }
        }
    }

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
