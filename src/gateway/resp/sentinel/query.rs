//! The answers to the Sentinel commands that depend on the state of the cluster.

use super::discovery::Address;
use super::others::{Other, Others};
use crate::gateway::resp::frontend::PerThread;
use crate::ops::redis::{CommandResult, ErrorCode, Response};
use crate::server::{LocalClient, MasterScope, Obstacle};
use bytes::Bytes;
use std::rc::Rc;

pub(super) enum Subcommand {
    Address,
    Master(Bytes),
    Masters,
    Sentinels,
}

/// A subcommand, with what its connection has shown of the client.
pub(super) struct Query {
    pub(super) thread: Rc<PerThread>,
    pub(super) subcommand: Subcommand,
    /// This peer's address for that client.
    pub(super) own: Address,
    /// The client asks all peers in turn, and reconnects whenever the answer changes.
    pub(super) is_polling: bool,
    /// The client asks no other peer, whatever the answer.
    pub(super) asks_only_here: bool,
}

impl Query {
    /// `None` if the connection must close without a reply. Only that makes both redis-rb 4 and Predis ask the next peer: one
    /// fails on any error, and the other on nil.
    pub(super) async fn answer(self) -> Option<CommandResult> {
        let sentinel = &self.thread.shared.sentinel;
        let admitted = sentinel.monitor.admit(self.client()).await;

        let response = match (&self.subcommand, admitted) {
            (Subcommand::Sentinels, admitted) => self.list_sentinels(admitted.is_ok()).await?,
            (Subcommand::Address, Ok(_)) if self.is_polling => host_and_port(&self.common_master().await?),
            (Subcommand::Address, Ok(_)) => host_and_port(&self.master().await),
            // The ready peers tell it, and any other address would make it reconnect. The code is Sentinel's, for "ask another".
            (Subcommand::Address, Err(reason)) if self.is_polling => return Some(Err(refusal(ErrorCode::NoMaster, &reason))),
            (Subcommand::Address, Err(_)) => host_and_port(&self.substitute().await?),
            (Subcommand::Master(name), Ok(members)) => describe_master(name, &self.master().await, members.len() - 1),
            (Subcommand::Master(name), Err(_)) if self.asks_only_here => describe_master(name, &self.substitute().await?, 0),
            (Subcommand::Masters, Ok(members)) => {
                let master = self.master().await;
                Response::Array(sentinel.names.iter().map(|name| describe_master(name, &master, members.len() - 1)).collect())
            }
            // After an error, redis-py 7 would not ask the next peer.
            (Subcommand::Masters, Err(_)) => Response::Array(Vec::new()),
            (Subcommand::Master(_), Err(reason)) => {
                return Some(Err(refusal(ErrorCode::Unavailable, &reason)));
            }
        };
        Some(Ok(response))
    }

    async fn list_sentinels(&self, is_ready: bool) -> Option<Response> {
        let others = Others::observe(self.client()).await?.frontends;

        // Clients replace their list with this one, which must not leave them with only a peer that cannot help.
        (is_ready || !others.is_empty()).then(|| Response::Array(others.iter().map(describe_sentinel).collect()))
    }

    /// The address that a ready peer gives to a client that does not poll.
    async fn master(&self) -> Address {
        let advertiser = &self.thread.shared.sentinel.advertiser;
        match Other::master(self.client(), MasterScope::Site).await {
            Some(master) if advertiser.may_refer(&self.own, &master.address) => self.refer_to(&master).await,
            _ => self.own.clone(),
        }
    }

    /// The address on which all ready peers agree. Only the serial port has ranks, so the sharded one goes by ids.
    async fn common_master(&self) -> Option<Address> {
        let master = if self.thread.shared.serial.is_some() {
            Other::master(self.client(), MasterScope::Cluster).await
        } else {
            Others::observe(self.client()).await?.first_ready().cloned()
        };
        Some(match master {
            Some(other) => self.refer_to(&other).await,
            None => self.own.clone(),
        })
    }

    async fn substitute(&self) -> Option<Address> {
        let others = Others::observe(self.client()).await?;
        for scope in [MasterScope::Site, MasterScope::Cluster] {
            if let Some(master) = Other::master(self.client(), scope).await {
                return Some(self.refer_to(&master).await);
            }
        }
        Some(self.refer_to(others.substitute(self.asks_only_here)?).await)
    }

    async fn refer_to(&self, other: &Other) -> Address {
        self.client().report_referral(other.member).await;
        other.address.clone()
    }

    fn client(&self) -> &LocalClient {
        self.thread.authenticator.unrestricted()
    }
}

fn host_and_port(address: &Address) -> Response {
    Response::Array(vec![text(&address.host), text(address.port)])
}

fn refusal(code: ErrorCode, reason: &Obstacle) -> Response {
    code.reply(format!("the peer {reason}; try another peer"))
}

fn describe_master(name: &Bytes, address: &Address, other_sentinels: usize) -> Response {
    map([
        ("name", Response::Bulk(name.clone())),
        ("ip", text(&address.host)),
        ("port", text(address.port)),
        ("flags", Response::bulk("master")),
        ("role-reported", Response::bulk("master")),
        ("num-slaves", text(0)),
        // redis-py compares this with its `min_other_sentinels`.
        ("num-other-sentinels", text(other_sentinels)),
        ("quorum", text(1)),
    ])
}

/// The fields are in Sentinel's order, since Predis reads them by position.
fn describe_sentinel(other: &Other) -> Response {
    map([
        ("name", text(other.member)),
        ("ip", text(&other.address.host)),
        ("port", text(other.address.port)),
        ("runid", text(other.member)),
        ("flags", Response::bulk(if other.is_reachable { "sentinel" } else { "s_down,sentinel" })),
    ])
}

fn map<const N: usize>(fields: [(&'static str, Response); N]) -> Response {
    Response::Map(fields.map(|(field, value)| (Response::bulk(field), value)).into())
}

/// Sentinel sends numbers as strings too.
fn text(value: impl ToString) -> Response {
    Response::Bulk(value.to_string().into())
}
