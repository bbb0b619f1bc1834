//! Syntax of the `HOST:PORT` addresses that peers advertise and dial.

use crate::limits::MEMBER_ADDRESS_BYTES_MAX;
use std::net::SocketAddr;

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
            let (host, port) = address.rsplit_once(':').filter(|_| !address.ends_with(']')).ok_or("the port is missing")?;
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
