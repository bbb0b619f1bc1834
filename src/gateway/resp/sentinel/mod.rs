//! Redis Sentinel's client interface, with which stock clients fail over between peers.
//!
//! Any peer can serve any key, so there is no master to agree on. A ready peer names itself. Any other replies with an error, and
//! the client tries the next address in its list. Thus no peer needs another's Redis address, and the named peer is always one that
//! the client has just reached. `monitor` moves the clients that are already connected.

mod discovery;
mod events;
mod monitor;

use super::frontend::PerThread;
use crate::limits::SENTINEL_NAME_BYTES_MAX;
use crate::ops::redis::{Args, CommandResult, KeyAccess, Quorums, Response, Step};
use bytes::Bytes;
pub(super) use discovery::Arrival;
use discovery::{Address, Advertiser};
pub(crate) use discovery::{Discovery, MasterName};
pub(super) use events::CHANNELS;
use monitor::Monitor;
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::watch;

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
    switches: watch::Receiver<()>,
}

/// The subcommands that only a ready peer answers.
enum Query {
    Address,
    Master(Bytes),
    Masters,
}

impl Sentinel {
    /// `listen` is the listener's address as configured, and `quorums` are those of its plain commands.
    pub(super) fn new(discovery: Discovery, listen: &str, quorums: Quorums) -> Sentinel {
        Sentinel {
            monitor: Arc::new(Monitor::new(quorums)),
            names: discovery.listed_names(),
            advertiser: Advertiser::new(discovery.advertise.as_deref(), listen),
        }
    }
}

impl SentinelSession {
    pub(super) fn new(thread: Rc<PerThread>, arrival: Arrival) -> SentinelSession {
        let switches = thread.shared.sentinel.monitor.switches();
        SentinelSession { thread, arrival, name: None, switches }
    }

    pub(super) fn reset(&mut self) {
        self.name = None;
    }

    /// `SENTINEL subcommand [name]`.
    pub(super) fn command(&mut self, args: &Args) -> Result<Step, Response> {
        let query = match (&args[1].to_ascii_uppercase()[..], &args[2..]) {
            (b"GET-MASTER-ADDR-BY-NAME", [name]) => {
                self.record_name(name)?;
                Query::Address
            }
            (b"MASTER", [name]) => Query::Master(self.record_name(name)?),
            (b"MASTERS", []) => Query::Masters,
            (b"REPLICAS" | b"SLAVES" | b"SENTINELS", [_]) => return Ok(Step::Response(Response::Array(Vec::new()))),
            _ => {
                return Err(Response::error(format!(
                    "ERR unknown subcommand or wrong number of arguments for '{}'. Try SENTINEL GET-MASTER-ADDR-BY-NAME, MASTER, \
                     MASTERS, REPLICAS, SENTINELS",
                    args[1].escape_ascii()
                )));
            }
        };
        Ok(Step::Async(Box::pin(answer(self.thread.clone(), query, self.address())), KeyAccess::Nothing))
    }

    /// Waits until this peer offers itself as the new master, and returns the messages of `+switch-master`. Cancel safe.
    pub(super) async fn next_switch(&mut self) -> Vec<Bytes> {
        self.switches.changed().await.expect("the session keeps the sender alive");

        // The old address is unknown, so the new one stands in for it. Clients read only the name and the new address.
        let Address { host, port } = self.address();
        let addresses = format!(" {host} {port} {host} {port}");

        let names = if self.name.is_some() { self.name.as_slice() } else { &self.thread.shared.sentinel.names };
        names.iter().map(|name| Bytes::from([name, addresses.as_bytes()].concat())).collect()
    }

    fn record_name(&mut self, name: &[u8]) -> Result<Bytes, Response> {
        if name.len() > SENTINEL_NAME_BYTES_MAX {
            return Err(Response::error(format!("ERR a master name must be at most {SENTINEL_NAME_BYTES_MAX} bytes")));
        }

        // A slice would keep its whole input buffer alive.
        Ok(self.name.insert(Bytes::copy_from_slice(name)).clone())
    }

    fn address(&self) -> Address {
        self.thread.shared.sentinel.advertiser.address(self.arrival, self.thread.authenticator.unrestricted())
    }
}

async fn answer(thread: Rc<PerThread>, query: Query, address: Address) -> CommandResult {
    let sentinel = &thread.shared.sentinel;
    let admitted = sentinel.monitor.admit(thread.authenticator.unrestricted()).await;
    let members = admitted.map_err(|reason| Response::error(format!("UNAVAILABLE {reason}; try another peer")))?;

    let describe = |name: &Bytes| {
        let fields = [
            ("name", Response::Bulk(name.clone())),
            ("ip", text(&address.host)),
            ("port", text(address.port)),
            ("flags", Response::bulk("master")),
            ("role-reported", Response::bulk("master")),
            ("num-slaves", text(0)),
            // redis-py compares this with its `min_other_sentinels`.
            ("num-other-sentinels", text(members.len() - 1)),
            ("quorum", text(1)),
        ];
        Response::Map(fields.map(|(field, value)| (Response::bulk(field), value)).into())
    };
    Ok(match query {
        Query::Address => Response::Array(vec![text(&address.host), text(address.port)]),
        Query::Master(name) => describe(&name),
        Query::Masters => Response::Array(sentinel.names.iter().map(describe).collect()),
    })
}

/// Sentinel sends numbers as strings too.
fn text(value: impl ToString) -> Response {
    Response::Bulk(value.to_string().into())
}
