//! Syntax of the `HOST:PORT` addresses that peers advertise and dial.

use super::Config;
use crate::limits::MEMBER_ADDRESS_BYTES_MAX;
use crate::transport::host_of;
use std::net::{IpAddr, SocketAddr};

/// Checks that another process could dial `address`. A host name is not resolved: its record may not exist yet, or not be visible
/// from here.
///
/// # Errors
/// The reason, if the host or the port is missing or malformed, or the port is 0.
pub fn check_dial_address(address: &str) -> Result<(), &'static str> {
    if address.len() > MEMBER_ADDRESS_BYTES_MAX || address.contains(char::is_control) {
        return Err("it is too long or contains control characters");
    }

    let port = match address.parse::<SocketAddr>() {
        Ok(socket) => Some(socket.port()),
        Err(_) => {
            let (host, port) = match address.rsplit_once(':') {
                // In `[::1]`, the last colon is part of the host.
                Some(parts) if !address.ends_with(']') => parts,
                _ => return Err("the port is missing"),
            };
            let port = port.parse().ok();
            if port.is_some() && !is_host(host) {
                return Err("the host is neither a name nor an IP address");
            }
            port
        }
    };
    port.filter(|port| *port > 0).map(drop).ok_or("the port must be a number from 1 to 65535")
}

/// The address to advertise by default. A host name in `listen` is kept, because it may resolve differently later or elsewhere.
pub(super) fn advertised(listen: &str, bound: SocketAddr) -> String {
    match listen.rsplit_once(':') {
        Some((host, _)) if !host.contains(':') => format!("{host}:{}", bound.port()),
        _ => bound.to_string(),
    }
}

/// Like [`check_dial_address`], for an address that becomes the authority of a URL.
///
/// # Errors
/// The reason, also if the host is a wildcard, or an IPv6 address without brackets or with an interface.
pub fn check_http_address(address: &str) -> Result<(), &'static str> {
    check_dial_address(address)?;
    match address.parse::<SocketAddr>() {
        _ if address.contains(['%', '+']) => Err("it is not valid in a URL"),
        Ok(socket) if socket.ip().is_unspecified() => Err("clients cannot connect to a wildcard address"),
        Err(_) if address.matches(':').count() > 1 => Err("an IPv6 address needs brackets"),
        _ => Ok(()),
    }
}

/// The HTTP address to advertise by default. A host name in `listen` is kept, because a certificate may name only that. A wildcard
/// takes the host of `native`, the peer's advertised address. Loopback is advertised only by a peer that [`is_local`]: on another
/// machine it would lead to a different process.
pub(super) fn advertised_http(listen: &str, bound: SocketAddr, native: &str, is_local: bool) -> Option<String> {
    if bound.ip().is_unspecified() {
        let (host, _) = native.rsplit_once(':')?;
        let ip = host.trim_matches(['[', ']']).parse::<IpAddr>().ok();
        return Some(ip.map_or_else(|| format!("{host}:{}", bound.port()), |ip| SocketAddr::new(ip, bound.port()).to_string()));
    }
    (is_local || !bound.ip().is_loopback()).then(|| advertised(listen, bound))
}

/// True if other peers reach this one over loopback. `bound` is the address of its native listener.
pub(super) fn is_local(config: &Config, bound: SocketAddr) -> bool {
    match config.advertise.as_deref().map(host_of) {
        Some(host) if host != host_of(&config.listen) => {
            host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
        }
        _ => bound.ip().is_loopback(),
    }
}

fn is_host(host: &str) -> bool {
    // Underscores are not valid in host names, but container platforms generate them and resolvers accept them.
    let is_label =
        |label: &str| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    let is_name = host.strip_suffix('.').unwrap_or(host).split('.').all(is_label);
    // The resolver also accepts an IPv6 address without brackets, with an optional interface.
    is_name || host.split('%').next().is_some_and(|ip| ip.parse::<std::net::Ipv6Addr>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_http_address_is_reachable_from_other_peers() {
        for (listen, bound, native, expected) in [
            ("0.0.0.0:80", "0.0.0.0:80", "db-1:7", Some("db-1:80")),
            ("[::]:80", "[::]:80", "fd00::1:7", Some("[fd00::1]:80")),
            ("10.0.0.2:80", "10.0.0.2:80", "db-1:7", Some("10.0.0.2:80")),
            ("web-1:0", "10.0.0.2:80", "db-1:7", Some("web-1:80")),
            ("[fd00::2]:80", "[fd00::2]:80", "db-1:7", Some("[fd00::2]:80")),
            ("127.0.0.1:80", "127.0.0.1:80", "127.0.0.1:7", Some("127.0.0.1:80")),
            ("localhost:80", "127.0.0.1:80", "127.0.0.1:7", Some("localhost:80")),
            ("localhost:80", "127.0.0.1:80", "db-1:7", None),
        ] {
            let is_local = native.starts_with("127.");
            assert_eq!(advertised_http(listen, bound.parse().unwrap(), native, is_local).as_deref(), expected);
            assert!(expected.is_none_or(|address| check_http_address(address).is_ok()));
        }
    }

    #[test]
    fn an_http_address_cannot_alter_its_url() {
        for bad in ["a/b:1", "u@a:1", "a:1\r\nb:1", "::1%/a:1", "::1:1", "a:+1", "0.0.0.0:1"] {
            assert!(check_http_address(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_listen_name_is_advertised_with_the_bound_port() {
        assert_eq!(advertised("db-1:0", "10.0.0.1:99".parse().unwrap()), "db-1:99");
        assert_eq!(advertised("::1:0", "[::1]:99".parse().unwrap()), "[::1]:99");
    }

    #[test]
    fn dial_addresses_need_a_host_and_a_port() {
        for good in ["10.0.0.1:7401", "[::1]:1", "::1:7401", "localhost:65535", "henge-0.henge.svc.:7401", "app_db_1:7401"] {
            assert_eq!(check_dial_address(good), Ok(()), "{good}");
        }
        for bad in ["", "localhost", "10.0.0.1", "[::1]", "::1", ":7401", "a:", "a:0", "a:65536", "a b:1", "a..b:1", "tcp://a:1"] {
            assert!(check_dial_address(bad).is_err(), "{bad}");
        }
    }
}
