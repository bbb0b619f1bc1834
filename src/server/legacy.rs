//! Addresses as release 0.1.0 recorded them in a formation.

use std::net::{IpAddr, SocketAddr};

/// Completes a recorded address that has no port with the port of `own_address`. Peers on separate hosts usually share a port.
pub(super) fn with_default_port(recorded: &str, own_address: &str) -> String {
    let port_of = |address: &str| address.rsplit_once(':')?.1.parse::<u16>().ok();
    match (recorded.parse::<IpAddr>(), port_of(own_address)) {
        (Ok(ip), Some(port)) => SocketAddr::new(ip, port).to_string(),
        (Err(_), Some(port)) if port_of(recorded).is_none() => format!("{recorded}:{port}"),
        _ => recorded.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::with_default_port;

    #[test]
    fn only_an_address_without_a_port_gets_the_default() {
        for (recorded, dialled) in [
            ("db", "db:7"),
            ("10.0.0.1", "10.0.0.1:7"),
            ("::1", "[::1]:7"),
            ("[::1]", "[::1]:7"),
            ("db:0", "db:0"),
            ("[::1]:9", "[::1]:9"),
        ] {
            assert_eq!(with_default_port(recorded, "self:7"), dialled);
        }
    }
}
