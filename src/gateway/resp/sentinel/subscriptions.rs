//! A connection's subscriptions to Sentinel's events. Other channels are refused, since their subscribers would wait forever.

use crate::limits::{SENTINEL_NAME_BYTES_MAX, SENTINEL_SUBSCRIPTIONS_MAX};
use crate::ops::redis::glob::Pattern;
use crate::ops::redis::{CommandResult, Response, unsupported};
use bytes::Bytes;
use std::collections::BTreeSet;

/// The only channel that gets messages.
pub(super) const SWITCH_MASTER: &str = "+switch-master";

/// The events that clients subscribe to, mostly in one command. They disagree on the signs, so each is accepted with any or none.
const EVENTS: &[&str] = &[
    "convert-to-slave",
    "elected-leader",
    "failover-end",
    "failover-end-for-timeout",
    "fix-slave-config",
    "odown",
    "reboot",
    "replica-reconf-done",
    "reset-master",
    "role-change",
    "sdown",
    "sentinel",
    "slave",
    "slave-reconf-done",
    "switch-master",
];

/// What a subscription names.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::gateway::resp) enum Kind {
    Channel,
    Pattern,
}

#[derive(Default)]
pub(super) struct Subscriptions(BTreeSet<(Kind, Bytes)>);

impl Kind {
    fn matches_any(self, name: &[u8], channels: &[impl AsRef<[u8]>]) -> bool {
        let mut channels = channels.iter().map(AsRef::as_ref);
        match self {
            Kind::Channel => channels.any(|channel| channel == name),
            Kind::Pattern => Pattern::new(name).is_ok_and(|pattern| channels.any(|channel| pattern.matches(channel))),
        }
    }
}

impl Subscriptions {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Subscribes to all of `names`, or after an error to none.
    pub(super) fn add(&mut self, kind: Kind, names: &[Bytes]) -> CommandResult {
        check_sizes(names)?;
        let channels: Vec<String> = EVENTS.iter().flat_map(|event| ["+", "-", ""].map(|sign| format!("{sign}{event}"))).collect();
        if !names.iter().all(|name| kind.matches_any(name, &channels)) {
            return Err(Response::error(unsupported::CHANNEL));
        }

        let label = if kind == Kind::Channel { "subscribe" } else { "psubscribe" };
        let mut extended = self.0.clone();
        let mut confirmations = Vec::new();
        for name in names {
            // A slice would keep its whole input buffer alive.
            extended.insert((kind, Bytes::copy_from_slice(name)));
            confirmations.push(vec![Response::bulk(label), Response::Bulk(name.clone()), Response::count(extended.len())]);
        }
        if extended.len() > SENTINEL_SUBSCRIPTIONS_MAX {
            return Err(beyond_limits());
        }

        self.0 = extended;
        Ok(Response::Pushes(confirmations))
    }

    /// Without names, ends all subscriptions of this kind.
    pub(super) fn remove(&mut self, kind: Kind, names: &[Bytes]) -> CommandResult {
        check_sizes(names)?;
        let names = match names {
            [] => self.0.iter().filter(|(other, _)| *other == kind).map(|(_, name)| name.clone()).collect(),
            _ => names.to_vec(),
        };

        let label = if kind == Kind::Channel { "unsubscribe" } else { "punsubscribe" };
        let mut confirmations = Vec::new();
        for name in names {
            self.0.remove(&(kind, name.clone()));
            confirmations.push(vec![Response::bulk(label), Response::Bulk(name), Response::count(self.0.len())]);
        }
        if confirmations.is_empty() {
            confirmations.push(vec![Response::bulk(label), Response::Null, Response::count(self.0.len())]);
        }
        Ok(Response::Pushes(confirmations))
    }

    /// One message for each subscription that matches `channel`.
    pub(super) fn messages(&self, channel: &'static str, payload: Bytes) -> impl Iterator<Item = Vec<Response>> {
        let matching = self.0.iter().filter(move |(kind, name)| kind.matches_any(name, &[channel]));
        matching.map(move |(kind, name)| {
            let mut message = match kind {
                Kind::Channel => vec![Response::bulk("message")],
                Kind::Pattern => vec![Response::bulk("pmessage"), Response::Bulk(name.clone())],
            };
            message.extend([Response::bulk(channel), Response::Bulk(payload.clone())]);
            message
        })
    }
}

fn check_sizes(names: &[Bytes]) -> Result<(), Response> {
    let fits = names.len() <= SENTINEL_SUBSCRIPTIONS_MAX && names.iter().all(|name| name.len() <= SENTINEL_NAME_BYTES_MAX);
    if fits { Ok(()) } else { Err(beyond_limits()) }
}

fn beyond_limits() -> Response {
    Response::error(format!(
        "ERR a connection has at most {SENTINEL_SUBSCRIPTIONS_MAX} subscriptions, of at most {SENTINEL_NAME_BYTES_MAX} bytes each"
    ))
}
