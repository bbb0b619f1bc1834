//! Everyday uses of Redis, run through the ends of their TTLs and judged by the application's own checks.
//!
//! The simulator and the chaos harness run the same code, each with its own [`Client`]. No check depends on the speed of the
//! cluster: each compares the times between which a request took effect. [`ledger`] has the forms of
//! these idioms that tolerate faults, and [`splits`] has scripted races across a cut.

mod cache;
pub(crate) mod ledger;
mod lifetime;
mod limiter;
mod login;
pub(crate) mod splits;
mod token_bucket;

use crate::rng::SimRng;
use crate::workload::redis::Request;
use std::rc::Rc;

/// How far apart the clocks of the peers are in the standard runs (milliseconds).
pub const SKEWS_MS: [u64; 3] = [0, 20, 5_000];
/// Clocks and TTLs are rounded to whole milliseconds, at the client and at two peers.
const ROUNDING_MS: u64 = 3;

/// A reply that is not an error.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Reply {
    Null,
    Integer(i64),
    Text(String),
    Array(Vec<Reply>),
}

/// An application's access to a cluster behind a load balancer.
pub(crate) trait Client {
    /// Sends a request to a random peer. A cluster without faults has no reason to fail it.
    async fn send(&mut self, request: Request) -> Result<Reply, String>;

    async fn sleep(&mut self, ms: u64);

    /// The true time in milliseconds, from an origin that all clients share.
    fn now_ms(&self) -> u64;

    fn rng(&mut self) -> &mut SimRng;
}

/// A use of a key with a TTL.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Idiom {
    /// INCR, and PEXPIRE if the reply is 1.
    Limiter,
    /// INCR and PEXPIRE NX in a MULTI block.
    BlockLimiter,
    /// The first form as a script.
    ScriptLimiter,
    /// A script that stores TIME.
    TokenBucket,
    /// A session in a string, with a sliding TTL and a logout.
    StringLogin,
    /// A session in a hash, with a sliding TTL and a logout.
    HashLogin,
    /// GET, and SET PX after a miss.
    CacheFill,
}

impl Idiom {
    pub const ALL: [Idiom; 7] = [
        Idiom::Limiter,
        Idiom::BlockLimiter,
        Idiom::ScriptLimiter,
        Idiom::TokenBucket,
        Idiom::StringLogin,
        Idiom::HashLogin,
        Idiom::CacheFill,
    ];
}

/// One idiom on one key.
pub(crate) struct Application {
    idiom: Idiom,
    key: String,
    ttl_ms: u64,
    /// How early or late a TTL may end.
    tolerance_ms: u64,
    /// The number of clients that must each call [`Application::run`].
    pub clients: usize,
    hits: limiter::Hits,
}

impl Application {
    /// Each idiom with a TTL below the largest skew, and with one above this skew. `rivals` clients share each limiter.
    pub fn all(idioms: &[Idiom], skew_ms: u64, rivals: usize) -> Vec<Rc<Application>> {
        let mut applications = Vec::new();
        for &idiom in idioms {
            let is_shared = matches!(idiom, Idiom::Limiter | Idiom::BlockLimiter | Idiom::ScriptLimiter);
            for ttl_ms in [200, skew_ms + 1_000] {
                applications.push(Rc::new(Application {
                    idiom,
                    key: format!("{idiom:?}:{ttl_ms}"),
                    ttl_ms,
                    tolerance_ms: skew_ms + ROUNDING_MS,
                    clients: if is_shared { rivals } else { 1 },
                    hits: limiter::Hits::default(),
                }));
            }
        }
        applications
    }

    /// Runs one client to its end, or to the first violation.
    pub async fn run(&self, client: &mut impl Client) -> Result<(), String> {
        let result = match self.idiom {
            Idiom::Limiter | Idiom::BlockLimiter | Idiom::ScriptLimiter => limiter::run(self, client).await,
            Idiom::TokenBucket => token_bucket::run(self, client).await,
            Idiom::StringLogin | Idiom::HashLogin => login::run(self, client).await,
            Idiom::CacheFill => cache::run(self, client).await,
        };
        result.map_err(|violation| format!("{}: {violation}", self.key))
    }

    /// The checks across clients, all of which must have ended.
    pub fn check(&self) -> Result<(), String> {
        limiter::check(&self.hits.borrow(), self.ttl_ms, self.tolerance_ms)
            .map_err(|violation| format!("{}: {violation}", self.key))
    }

    /// How long a client goes on: long enough for a TTL to end on every clock, and for a short one to do so many times.
    fn duration_ms(&self) -> u64 {
        self.ttl_ms + self.tolerance_ms + 3_000
    }

    /// The pause between two requests of a user.
    async fn think(&self, client: &mut impl Client) {
        let ms = client.rng().log_uniform(1, self.ttl_ms / 8);
        client.sleep(ms).await;
    }
}

/// The true times between which a request took effect (milliseconds).
#[derive(Clone, Copy, Debug)]
struct Span {
    sent: u64,
    ended: u64,
}

async fn timed(client: &mut impl Client, request: impl Into<Request>) -> Result<(Reply, Span), String> {
    let sent = client.now_ms();
    let reply = client.send(request.into()).await?;
    Ok((reply, Span { sent, ended: client.now_ms() }))
}

/// An EVAL on one key. A command's words are separated by spaces, so the script gets tabs instead.
fn eval(script: &str, key: &str, argument: u64) -> String {
    format!("EVAL {} 1 {key} {argument}", script.replace(' ', "\t"))
}

fn unexpected(reply: &Reply) -> String {
    format!("unexpected reply {reply:?}")
}
