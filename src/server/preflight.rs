//! The checks that `serve` and `config check` share.

use super::config::{Config, ServeError};
use super::data_dir;
use super::listener::{frontend_address, native_address};
use super::local_client::Gateway;
use std::net::SocketAddr;
use tokio::net::TcpSocket;

/// Checks the addresses and the data directory as [`serve`](super::serve) does, without changing anything. A port or directory that
/// is in use is no error here, so the configuration of a running peer passes.
///
/// # Errors
/// An address is invalid, not local, given twice or not allowed with these options; or the directory cannot be used.
pub(crate) async fn check(config: &Config, gateways: &[Gateway]) -> Result<(), ServeError> {
    let mut addresses = vec![native_address(config).await?];
    for gateway in gateways {
        let listen = frontend_address(gateway, config).await?;
        if addresses.iter().any(|other| overlap(listen, *other)) {
            return Err(ServeError::Listen { listen, reason: format!("--{} shares its port with another listener", gateway.name) });
        }
        addresses.push(listen);
    }
    for listen in addresses {
        bind_any_port(listen).map_err(|error| ServeError::Listen { listen, reason: error.to_string() })?;
    }
    data_dir::check(&config.dir).map_err(|error| ServeError::Store { reason: error.to_string() })
}

fn overlap(a: SocketAddr, b: SocketAddr) -> bool {
    let has_wildcard = a.is_ipv4() == b.is_ipv4() && (a.ip().is_unspecified() || b.ip().is_unspecified());
    a.port() != 0 && a.port() == b.port() && (a == b || has_wildcard)
}

/// Fails unless the IP address belongs to this machine.
fn bind_any_port(mut address: SocketAddr) -> std::io::Result<()> {
    address.set_port(0);
    if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?.bind(address)
}
