//! The addresses of the members' frontends, to which HTTP and Sentinel clients are sent.

use super::Driver;
use crate::link::SendQueues;
use crate::ring::{MemberId, MemberInfo};
use crate::server::address::check_http_address;
use crate::server::port::RedisPort;
use crate::wire::{self, FrontendAddresses};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::Notify;

/// The Redis frontends of the members, as announced on their links.
#[derive(Default)]
pub(super) struct RedisDirectory {
    own: BTreeMap<RedisPort, String>,
    /// An address outlasts its link, since a peer that is cut off must send its clients across the cut.
    others: BTreeMap<(MemberId, RedisPort), String>,
    /// The members that have yet to be told that this peer has sent a Sentinel client to them.
    unreported_referrals: BTreeSet<MemberId>,
    routings: BTreeMap<RedisPort, Arc<ClientRouting>>,
}

/// Tells a Redis frontend where others send its clients.
#[derive(Default, Debug)]
pub(crate) struct ClientRouting {
    /// Another member has sent a Sentinel client here. It does not say to which port.
    pub referred: Notify,
    /// A load balancer has been told to send new connections to another peer.
    pub diverted: Notify,
}

impl Driver {
    /// Sends this peer's addresses to a member, if there is a link.
    pub(super) fn announce_addresses(&mut self, to: MemberId) {
        if !self.has_link(to) || (self.http_address.is_none() && self.redis.own.is_empty()) {
            return;
        }

        let addresses = FrontendAddresses {
            http: self.http_address.clone().unwrap_or_default(),
            redis: self.redis.own.get(&RedisPort::Sharded).cloned(),
            serial: self.redis.own.get(&RedisPort::Serial).cloned(),
            serial_rank: self.ranks.own,
            has_referred: self.redis.unreported_referrals.remove(&to),
        };
        self.queue_frame(&[to], |out| wire::encode_frontend_addresses(&addresses, out));
    }

    pub(super) fn announce_addresses_to_all(&mut self) {
        for member in self.links.keys().copied().collect::<Vec<_>>() {
            self.announce_addresses(member);
        }
        self.signals.request_flush();
    }

    /// True if other members can send clients to this port.
    pub(super) fn announces(&self, port: RedisPort) -> bool {
        self.redis.own.contains_key(&port)
    }

    /// Records a member's addresses. An invalid one only costs redirects, so the link stays up.
    pub(in crate::server) fn on_addresses(&mut self, member: MemberId, addresses: FrontendAddresses) {
        let is_valid = |address: &str, flag: &str| {
            let checked = check_http_address(address);
            checked.inspect_err(|reason| tracing::warn!(%member, reason, "ignored a peer's address; set its {flag}")).is_ok()
        };

        if let Some(link) = self.links.get_mut(&member) {
            link.http_address = Some(addresses.http).filter(|address| !address.is_empty() && is_valid(address, "--http-advertise"));
        }

        let members = self.peer.members();
        self.redis.others.retain(|(other, _), _| *other != member && members.iter().any(|info| info.member == *other));
        if let Some(address) = addresses.redis.filter(|address| is_valid(address, "--resp-advertise")) {
            self.redis.others.insert((member, RedisPort::Sharded), address);
        }
        if let Some(address) = addresses.serial.filter(|address| is_valid(address, "--resp-serial-advertise")) {
            self.redis.others.insert((member, RedisPort::Serial), address);
            self.on_rank(member, addresses.serial_rank);
        } else {
            self.on_rank(member, None);
        }

        if addresses.has_referred {
            for routing in self.redis.routings.values() {
                routing.referred.notify_one();
            }
        }
    }

    /// See `Objects::http_address_of_owner`.
    pub(in crate::server) fn http_address_of_owner(&self, key: &[u8]) -> Option<String> {
        let owners = self.peer.available_owners(key);
        if owners.contains(&self.me) {
            return None;
        }
        owners.iter().find_map(|owner| self.links.get(owner)?.http_address.clone())
    }

    /// See `LocalClient::announce_redis_address`.
    pub(in crate::server) fn announce_redis_address(&mut self, port: RedisPort, address: Option<String>) -> Arc<ClientRouting> {
        self.redis.own.extend(address.map(|address| (port, address)));
        self.announce_addresses_to_all();
        self.redis.routings.entry(port).or_default().clone()
    }

    /// See `LocalClient::report_diversion`.
    pub(in crate::server) fn report_diversion(&self, port: RedisPort) {
        if let Some(routing) = self.redis.routings.get(&port) {
            routing.diverted.notify_one();
        }
    }

    /// See `LocalClient::redis_addresses`.
    pub(in crate::server) fn redis_addresses(&self, port: RedisPort) -> BTreeMap<MemberId, String> {
        let address_of = |member: MemberId| Some((member, self.redis.others.get(&(member, port))?.clone()));
        self.peer.members().iter().filter_map(|info| address_of(info.member)).collect()
    }

    /// The linked members that have the serial port.
    pub(in crate::server) fn linked_serial_members(&self) -> impl Iterator<Item = &MemberInfo> {
        let has_port = |member: MemberId| self.has_link(member) && self.redis.others.contains_key(&(member, RedisPort::Serial));
        self.peer.members().iter().filter(move |info| has_port(info.member))
    }

    /// See `LocalClient::report_referral`.
    pub(in crate::server) fn report_referral(&mut self, to: MemberId) {
        self.redis.unreported_referrals.insert(to);
        self.announce_addresses(to);
    }
}
