//! The Redis frontend (RESP 2 and 3). docs/redis.md lists the supported commands and how they differ from Redis.
//!
//! [`framing`] parses commands, `command` dispatches them, `queue` orders a connection's commands by key dependencies, and
//! `response` encodes responses.
//!
//! The codec is implemented here because the maintained crate, `redis-protocol`, recurses without limit on nested arrays and
//! encodes some integers with an extra byte. `tests/resp.rs` uses that crate to decode our responses.

#[path = "../../ops/redis/atomic.rs"]
mod atomic;
mod buffer;
#[path = "../../ops/redis/command.rs"]
mod command;
mod connection;
#[path = "../../ops/redis/counters.rs"]
mod counters;
#[path = "../../ops/redis/cursors.rs"]
mod cursors;
#[path = "../../ops/redis/expiry.rs"]
mod expiry;
#[path = "../../ops/redis/feature.rs"]
mod feature;
pub mod framing;
mod frontend;
#[doc(hidden)]
#[path = "../../ops/redis/glob.rs"]
pub mod glob;
#[path = "../../ops/redis/hashes.rs"]
mod hashes;
mod inline;
mod input;
#[path = "../../ops/redis/json.rs"]
mod json;
#[doc(hidden)]
#[path = "../../ops/redis/json_path.rs"]
pub mod json_path;
#[path = "../../ops/redis/keys.rs"]
mod keys;
#[path = "../../ops/redis/member_scan.rs"]
mod member_scan;
#[path = "../../ops/redis/multi/mod.rs"]
mod multi;
#[path = "../../ops/redis/objects.rs"]
mod objects;
#[path = "../../ops/redis/queue.rs"]
mod queue;
#[path = "../../ops/redis/request.rs"]
mod request;
#[path = "../../ops/redis/response.rs"]
mod response;
#[path = "../../ops/redis/scan.rs"]
mod scan;
mod server_info;
mod session;
#[path = "../../ops/redis/sets.rs"]
mod sets;
#[path = "../../ops/redis/shape.rs"]
mod shape;
mod streamed;
#[path = "../../ops/redis/string_options.rs"]
mod string_options;
#[path = "../../ops/redis/strings.rs"]
mod strings;
#[path = "../../ops/redis/table.rs"]
mod table;
#[path = "../../ops/redis/text.rs"]
mod text;
#[path = "../../ops/redis/unsupported.rs"]
mod unsupported;

use super::Token;
use super::accept::{Refusals, accept_loop};
use super::authenticator::Authenticator;
use crate::limits::RESP_REQUESTS_MAX;
use crate::server::{Gateway, LocalClient};
pub use feature::{Feature, ParseFeatureError};
use frontend::Shared;
use tokio::net::TcpListener;

/// Options of the RESP frontend.
#[derive(Clone, Debug)]
pub struct Options {
    /// A token with write rights for `AUTH` or `HELLO`, accepted besides the cluster's tokens. If it is set, every client needs a token.
    pub token: Option<Token>,
}

/// Creates a RESP frontend for the address `listen`.
pub fn gateway(listen: String, insecure: bool, options: Options) -> Gateway {
    gateway_allowing(listen, insecure, options, Vec::new())
}

/// Like [`gateway`], with some of the features that are off by default.
pub fn gateway_allowing(listen: String, insecure: bool, options: Options, allowed: Vec<Feature>) -> Gateway {
    const REFUSALS: Refusals = Refusals {
        busy: b"-ERR max number of clients reached\r\n",
        plaintext: b"-ERR this port requires TLS: use rediss:// or redis-cli --tls\r\n",
    };
    let serve = move |listener: TcpListener, client: LocalClient, connections_max| {
        let address = listener.local_addr().map(|address| address.to_string()).unwrap_or_default();
        let client = client.limited_to(RESP_REQUESTS_MAX);
        let shared = Shared::new(Authenticator::new(&listener, client.clone(), options.token), address, connections_max, allowed);
        let serve_connection = move |socket, address| connection::serve(shared.clone(), socket, address);
        Box::pin(accept_loop(listener, client, connections_max, REFUSALS, serve_connection)) as _
    };
    Gateway { name: "resp", listen, insecure, serve: Box::new(serve) }
}
