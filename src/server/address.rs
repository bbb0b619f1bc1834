//! Syntax of the `HOST:PORT` addresses that peers advertise and dial.

use std::net::SocketAddr;

/// Longest DNS name, with its optional trailing dot (RFC 1035, section 2.3.4).
const HOST_BYTES_MAX: usize = 254;

/// Checks that another process could dial `address`. A host name is not resolved: its record may not exist yet, or not be visible from here.
///
/// # Errors
/// The reason, if the host or the port is missing or malformed, or the port is 0.
pub fn check_dial_address(address: &str) -> Result<(), &'static str> {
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

fn is_host(host: &str) -> bool {
    // Underscores are not valid in host names, but container platforms generate them and resolvers accept them.
    let is_label =
        |label: &str| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    let is_name = host.len() <= HOST_BYTES_MAX && host.strip_suffix('.').unwrap_or(host).split('.').all(is_label);
    // The resolver also accepts an IPv6 address without brackets, with an optional interface.
    is_name || host.split('%').next().is_some_and(|ip| ip.parse::<std::net::Ipv6Addr>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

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
