//! The master names and the address under which Sentinel clients find this peer.

use crate::limits::SENTINEL_NAME_BYTES_MAX;
use crate::server::LocalClient;
use crate::transport::host_of;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::sync::{Once, OnceLock};

/// The name in Redis's sample configuration, which most applications keep.
const DEFAULT_NAME: &str = "mymaster";

/// The settings of a listener's Sentinel commands.
#[derive(Default)]
pub(crate) struct Discovery {
    /// The `HOST:PORT` to give to clients, already validated. By default it depends on the connection.
    pub(crate) advertise: Option<String>,
    /// The names to list besides the default one.
    pub(crate) names: Vec<MasterName>,
}

/// A name that `SENTINEL MASTERS` lists.
#[derive(Clone, Debug)]
pub(crate) struct MasterName(String);

#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not a master name: use 1 to {SENTINEL_NAME_BYTES_MAX} bytes, without spaces or control characters")]
pub(crate) struct ParseMasterNameError(String);

/// How a connection reached the listener.
#[derive(Clone, Copy)]
pub(in crate::gateway::resp) struct Arrival {
    /// This peer's end of the connection. It is never a wildcard.
    pub(in crate::gateway::resp) local: SocketAddr,
    pub(in crate::gateway::resp) is_tls: bool,
}

/// An address in Sentinel's form, in which an IPv6 host has no brackets.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Address {
    pub(super) host: String,
    pub(super) port: u16,
}

/// A client that reaches one kind of host may have no route to another, or be unable to resolve it.
#[derive(PartialEq, Eq)]
enum HostKind {
    Loopback,
    Name,
    Ipv4 { is_private: bool },
    Ipv6 { is_private: bool },
}

/// Chooses the address to give to a client.
pub(super) struct Advertiser {
    configured: Option<Address>,
    /// The listener's host, if it was given as a name.
    listen_name: Option<String>,
    /// The address that other members pass on, once the listener is open.
    public: OnceLock<Address>,
    certificate_warning: Once,
}

impl Discovery {
    pub(super) fn listed_names(&self) -> Vec<Bytes> {
        let names: BTreeSet<&str> = self.names.iter().map(|name| name.0.as_str()).chain([DEFAULT_NAME]).collect();
        names.into_iter().map(|name| name.to_string().into()).collect()
    }
}

impl FromStr for MasterName {
    type Err = ParseMasterNameError;

    fn from_str(name: &str) -> Result<MasterName, ParseMasterNameError> {
        // Clients split Sentinel's messages at spaces.
        let has_separator = name.contains(char::is_whitespace) || name.contains(char::is_control);
        if has_separator || !(1..=SENTINEL_NAME_BYTES_MAX).contains(&name.len()) {
            return Err(ParseMasterNameError(name.to_string()));
        }
        Ok(MasterName(name.to_string()))
    }
}

impl fmt::Display for MasterName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Address {
    pub(super) fn parse(address: &str) -> Option<Address> {
        Some(Address { host: host_of(address).into(), port: address.rsplit_once(':')?.1.parse().ok()? })
    }

    fn host_kind(&self) -> HostKind {
        match self.host.parse::<IpAddr>() {
            _ if is_loopback(&self.host) => HostKind::Loopback,
            Ok(IpAddr::V4(ip)) => HostKind::Ipv4 { is_private: ip.is_private() },
            Ok(IpAddr::V6(ip)) => HostKind::Ipv6 { is_private: ip.is_unique_local() },
            Err(_) => HostKind::Name,
        }
    }
}

/// `HOST:PORT`, with brackets around an IPv6 host.
impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Address { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

impl Advertiser {
    pub(super) fn new(advertise: Option<&str>, listen: &str) -> Advertiser {
        let listen_host = host_of(listen);
        Advertiser {
            configured: advertise.and_then(Address::parse),
            listen_name: listen_host.parse::<IpAddr>().is_err().then(|| listen_host.to_string()),
            public: OnceLock::new(),
            certificate_warning: Once::new(),
        }
    }

    /// The address for a client that has reached this peer.
    pub(super) fn address(&self, arrival: Arrival, client: &LocalClient) -> Address {
        let mut candidates = self.candidates(arrival.local, &client.access().own_hosts);
        if !arrival.is_tls {
            return candidates.swap_remove(0);
        }

        let certified = first_certified(&candidates, client);
        if certified.is_none() {
            self.certificate_warning.call_once(|| {
                tracing::warn!(
                    host = %candidates[0].host,
                    "the Redis listener's certificate does not name the host that Sentinel clients are given; set --resp-advertise \
                     to one of the certificate's names"
                );
            });
        }
        candidates.swap_remove(certified.unwrap_or(0))
    }

    /// Settles the address for other members to pass on, if their clients can reach the listener at `bound`.
    pub(super) fn public_address(&self, bound: SocketAddr, client: &LocalClient) -> Option<Address> {
        let own_hosts = &client.access().own_hosts;

        // On another machine, a loopback address would lead to a different process.
        let is_local_cluster = own_hosts.first().is_some_and(|native| is_loopback(native));
        if self.configured.is_none() && bound.ip().is_loopback() && !is_local_cluster {
            return None;
        }

        let mut candidates = self.candidates(bound, own_hosts);
        candidates.retain(|address| !address.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified()));
        let address = candidates.get(first_certified(&candidates, client).unwrap_or(0))?;
        Some(self.public.get_or_init(|| address.clone()).clone())
    }

    /// True if a client that reaches this peer at `own` can be presumed to reach the address that another member has announced.
    /// A client that has come through loopback or a second network may reach none of those addresses.
    pub(super) fn may_refer(&self, own: &Address, other: &Address) -> bool {
        self.public.get() == Some(own) && own.host_kind() == other.host_kind()
    }

    /// At least one address, the most likely to be reachable first.
    fn candidates(&self, local: SocketAddr, own_hosts: &[String]) -> Vec<Address> {
        if let Some(configured) = &self.configured {
            return vec![configured.clone()];
        }

        // A listener on `[::]` reports an IPv4 connection with a mapped address.
        let ip = local.ip().to_canonical().to_string();
        let hosts = self.listen_name.iter().chain([&ip]).chain(own_hosts);
        hosts.map(|host| Address { host: host.clone(), port: local.port() }).collect()
    }
}

/// Finds a host that the certificate names, since a client verifies it against the host that it gets from Sentinel.
///
/// The server name of the TLS handshake is no candidate: go-redis, given a URL, sends the first peer's name to all peers.
fn first_certified(candidates: &[Address], client: &LocalClient) -> Option<usize> {
    let certificate = client.access().frontend_certificate()?;
    candidates.iter().position(|address| certificate.covers(&address.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_referred_only_from_an_announced_address_to_one_of_its_kind() {
        for (public, own, other, expected) in [
            ("db-1:1", "db-1:1", "db-2:1", true),
            ("10.0.0.1:1", "10.0.0.1:1", "10.0.1.2:1", true),
            ("127.0.0.1:1", "127.0.0.1:1", "localhost:2", true),
            ("", "127.0.0.1:1", "127.0.0.1:2", false),
            ("db-1:1", "10.0.0.1:1", "db-2:1", false),
            ("10.0.0.1:1", "192.168.0.1:1", "10.0.0.2:1", false),
            ("db-1:1", "db-1:1", "localhost:1", false),
            ("10.0.0.1:1", "10.0.0.1:1", "db-2:1", false),
            ("192.0.2.1:1", "192.0.2.1:1", "10.0.0.2:1", false),
            ("10.0.0.1:1", "10.0.0.1:1", "[fd00::2]:1", false),
            ("[2001:db8::1]:1", "[2001:db8::1]:1", "[fd00::2]:1", false),
        ] {
            let public = Address::parse(public).map(OnceLock::from).unwrap_or_default();
            let advertiser = Advertiser { public, ..Advertiser::new(None, "0.0.0.0:1") };
            let [own, other] = [own, other].map(|address| Address::parse(address).unwrap());
            assert_eq!(advertiser.may_refer(&own, &other), expected, "from {own} to {other}");
        }
    }

    #[test]
    fn a_wildcard_is_never_advertised_and_the_configured_address_is_the_only_candidate() {
        for (advertise, listen, local, expected) in [
            (None, "0.0.0.0:1", "10.0.0.2:1", "10.0.0.2 1, db-1 1"),
            (None, "[::]:1", "[::ffff:10.0.0.2]:1", "10.0.0.2 1, db-1 1"),
            (None, "[::]:1", "[fd00::2]:1", "fd00::2 1, db-1 1"),
            (None, "cache-1:0", "10.0.0.2:9", "cache-1 9, 10.0.0.2 9, db-1 9"),
            (Some("outside:2"), "cache-1:1", "10.0.0.2:1", "outside 2"),
            (Some("[fd00::3]:2"), "[::]:1", "[fd00::2]:1", "fd00::3 2"),
        ] {
            let candidates = Advertiser::new(advertise, listen).candidates(local.parse().unwrap(), &["db-1".into()]);
            let candidates: Vec<_> = candidates.iter().map(|Address { host, port }| format!("{host} {port}")).collect();
            assert_eq!(candidates.join(", "), expected);
        }
    }
}
