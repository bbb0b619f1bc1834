//! Redis Sentinel's client interface, with which stock clients fail over between peers.
//!
//! Any peer can serve any key, so the peers need not agree on a master. At the sharded port, a ready peer names itself. At the
//! serial port, it names the first member of `server::succession`, since clients are faster together. A peer that has stepped
//! back names another. A peer that is not ready names a member that it presumes ready, or makes the client try the next address in its list. `monitor` moves the clients that
//! are already connected.

mod discovery;
mod events;
mod monitor;
mod others;
mod query;

use super::frontend::PerThread;
use crate::limits::SENTINEL_NAME_BYTES_MAX;
use crate::ops::redis::{Args, CommandResult, KeyAccess, Response, Step};
use crate::server::{Ability, LocalClient};
use bytes::Bytes;
pub(super) use discovery::Arrival;
use discovery::{Address, Advertiser};
pub(crate) use discovery::{Discovery, MasterName};
pub(super) use events::CHANNELS;
pub(super) use monitor::Dismissal;
use monitor::Monitor;
use others::Other;
use query::{Query, Subcommand};
use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::{Notify, watch};

/// The Sentinel state of a listener.
pub(super) struct Sentinel {
    pub(super) monitor: Arc<Monitor>,
    advertiser: Advertiser,
    /// The master names for clients that do not send theirs.
    names: Vec<Bytes>,
}

/// The Sentinel state of a connection.
pub(super) struct SentinelSession {
    thread: Rc<PerThread>,
    arrival: Arrival,
    /// The master name that the client last asked for. Clients ignore messages about other names.
    name: Option<Bytes>,
    switches: watch::Receiver<Option<Other>>,
    purpose: Cell<Purpose>,
    /// How often the client has asked for the other sentinels.
    listings: u8,
    /// Notified when the connection must close without a reply.
    hang_up: Rc<Notify>,
}

/// The purpose of a connection, as shown by its first command other than AUTH and HELLO.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Unknown,
    Sentinel,
    Data,
}

/// Most clients list the other sentinels once per connection. Redisson does so each time it polls, at a random peer every second.
const LISTINGS_WHEN_POLLING: u8 = 2;

impl Sentinel {
    /// `listen` is the listener's address as configured, and `ability` is what its clients need of this peer.
    pub(super) fn new(discovery: Discovery, listen: &str, ability: Ability) -> Sentinel {
        Sentinel {
            monitor: Arc::new(Monitor::new(ability)),
            names: discovery.listed_names(),
            advertiser: Advertiser::new(discovery.advertise.as_deref(), listen),
        }
    }

    /// The `HOST:PORT` for other members to give to their clients. `bound` is the listener's address.
    pub(super) fn public_address(&self, bound: SocketAddr, client: &LocalClient) -> Option<String> {
        self.advertiser.public_address(bound, client).map(|address| address.to_string())
    }
}

impl SentinelSession {
    pub(super) fn new(thread: Rc<PerThread>, arrival: Arrival) -> SentinelSession {
        let switches = thread.shared.sentinel.monitor.switches();
        let purpose = Cell::new(Purpose::Unknown);
        SentinelSession { thread, arrival, name: None, switches, purpose, listings: 0, hang_up: Rc::default() }
    }

    pub(super) fn reset(&mut self) {
        self.name = None;
        self.purpose.set(Purpose::Unknown);
        self.listings = 0;
    }

    #[inline]
    pub(super) fn record_command(&self, name: &str) {
        if self.purpose.get() == Purpose::Unknown && !matches!(name, "auth" | "hello") {
            self.purpose.set(if name == "sentinel" { Purpose::Sentinel } else { Purpose::Data });
        }
    }

    /// The server mode for INFO and HELLO. StackExchange.Redis requires `sentinel` of a sentinel, and `standalone` of its master.
    pub(super) fn mode(&self) -> &'static str {
        if self.purpose.get() == Purpose::Sentinel { "sentinel" } else { "standalone" }
    }

    /// Completes when the connection must close without a reply.
    pub(super) fn hung_up(&self) -> impl Future<Output = ()> + use<> {
        let hang_up = self.hang_up.clone();
        async move { hang_up.notified().await }
    }

    /// Ends the handshake of a client that would otherwise wait here for an address that a peer without a cluster cannot know.
    pub(super) fn turn_away(&self, library: &str) -> Option<Step> {
        let has_cluster = self.thread.authenticator.unrestricted().has_cluster();
        (!has_cluster && asks_only_one_sentinel(library)).then(|| self.reply_or_hang_up(async { None }))
    }

    /// `SENTINEL subcommand [name]`. `library` is the client's, if it has given it.
    pub(super) fn command(&mut self, args: &Args, library: &str) -> Result<Step, Response> {
        let is_polling = self.name.is_some() && self.listings >= LISTINGS_WHEN_POLLING;
        let subcommand = match (&args[1].to_ascii_uppercase()[..], &args[2..]) {
            (b"GET-MASTER-ADDR-BY-NAME", [name]) => {
                self.record_name(name)?;
                Subcommand::Address
            }
            (b"MASTER", [name]) => Subcommand::Master(self.record_name(name)?),
            (b"MASTERS", []) => Subcommand::Masters,
            (b"SENTINELS", [_]) => {
                self.listings = self.listings.saturating_add(1);
                Subcommand::Sentinels
            }
            (b"REPLICAS" | b"SLAVES", [_]) => return Ok(Step::Response(Response::Array(Vec::new()))),
            _ => {
                return Err(Response::error(format!(
                    "unknown subcommand or wrong number of arguments for '{}'. Try SENTINEL GET-MASTER-ADDR-BY-NAME, MASTER, \
                     MASTERS, REPLICAS, SENTINELS",
                    args[1].escape_ascii()
                )));
            }
        };

        let query = Query {
            thread: self.thread.clone(),
            subcommand,
            own: self.address(),
            is_polling,
            asks_only_here: asks_only_one_sentinel(library),
        };
        Ok(self.reply_or_hang_up(query.answer()))
    }

    fn reply_or_hang_up(&self, answer: impl Future<Output = Option<CommandResult>> + 'static) -> Step {
        let hang_up = self.hang_up.clone();
        let reply = async move {
            let Some(result) = answer.await else {
                hang_up.notify_one();
                return std::future::pending().await;
            };
            result
        };
        Step::Async(Box::pin(reply), KeyAccess::Nothing)
    }

    /// Waits until this peer offers a new master, and returns the messages of `+switch-master`. Cancel safe.
    pub(super) async fn next_switch(&mut self) -> Vec<Bytes> {
        self.switches.changed().await.expect("the session keeps the sender alive");

        let own = self.address();
        let master = self.switches.borrow_and_update().clone();
        let Address { host, port } = match master {
            Some(master) if self.thread.shared.sentinel.advertiser.may_refer(&own, &master.address) => {
                self.thread.shared.sentinel.monitor.record_referral();
                master.address
            }
            _ => own,
        };

        // The old address is unknown, so the new one stands in for it. Clients read only the name and the new address.
        let addresses = format!(" {host} {port} {host} {port}");

        let names = if self.name.is_some() { self.name.as_slice() } else { &self.thread.shared.sentinel.names };
        names.iter().map(|name| Bytes::from([name, addresses.as_bytes()].concat())).collect()
    }

    fn record_name(&mut self, name: &[u8]) -> Result<Bytes, Response> {
        if name.len() > SENTINEL_NAME_BYTES_MAX {
            return Err(Response::error(format!("a master name must be at most {SENTINEL_NAME_BYTES_MAX} bytes")));
        }

        // A slice would keep its whole input buffer alive.
        Ok(self.name.insert(Bytes::copy_from_slice(name)).clone())
    }

    fn address(&self) -> Address {
        self.thread.shared.sentinel.advertiser.address(self.arrival, self.thread.authenticator.unrestricted())
    }
}

/// Lettuce asks the first peer that completes its handshake. Frameworks append their names to its own.
fn asks_only_one_sentinel(library: &str) -> bool {
    library.starts_with("Lettuce")
}
