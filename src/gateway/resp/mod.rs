//! The Redis frontend (RESP 2 and 3). docs/redis.md lists the supported commands and how they differ from Redis.
//!
//! [`framing`] parses commands, `command` dispatches them, `queue` orders a connection's commands by key dependencies, and
//! `response` encodes responses.
//!
//! The codec is implemented here because the maintained crate, `redis-protocol`, recurses without limit on nested arrays and
//! encodes some integers with an extra byte. `tests/resp.rs` uses that crate to decode our responses.

mod atomic;
mod buffer;
mod command;
mod connection;
mod counters;
mod cursors;
mod expiry;
pub mod framing;
mod frontend;
mod glob;
mod inline;
mod input;
mod keys;
mod objects;
mod queue;
mod request;
mod response;
mod scan;
mod server_info;
mod session;
mod sets;
mod streamed;
mod string_options;
mod strings;
mod table;
mod text;
mod unsupported;

use super::Token;
use super::accept::accept_loop;
use crate::server::{Gateway, LocalClient};
use frontend::Frontend;
use tokio::net::TcpListener;

/// Options of the RESP frontend.
#[derive(Clone, Debug)]
pub struct Options {
    /// The token required in `AUTH` or `HELLO`. `None` disables authentication.
    pub token: Option<Token>,
}

/// Creates a RESP frontend for the address `listen`.
pub fn gateway(listen: String, insecure: bool, options: Options) -> Gateway {
    const BUSY: &[u8] = b"-ERR max number of clients reached\r\n";
    let serve = move |listener: TcpListener, client: LocalClient, connections_max| {
        let address = listener.local_addr().map(|address| address.to_string()).unwrap_or_default();
        let frontend = Frontend::new(client.clone(), options, address, connections_max);
        let serve_connection = move |stream, address| connection::serve(frontend.clone(), stream, address);
        Box::pin(accept_loop(listener, client, connections_max, BUSY, serve_connection)) as _
    };
    Gateway { name: "resp", listen, insecure, serve: Box::new(serve) }
}
