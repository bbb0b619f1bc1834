//! The HTTP frontend. The API is documented in docs/use/http.md and `openapi.json`.
//!
//! `connection` handles timeouts, header limits and shutdown; `routes` handles routing and authentication. The handlers share
//! modules for keys and paths, query strings, contexts, preconditions, bodies and errors.

mod batch;
mod batch_body;
mod body;
mod changes;
mod checksum;
pub(super) mod conditional;
pub(super) mod connection;
mod console;
mod context;
mod diagnostics;
mod doc;
pub(super) mod download;
mod health;
pub(super) mod host;
mod idempotency;
mod key_path;
mod keys;
mod kv;
mod media;
pub(super) mod meter;
mod metrics;
mod openapi;
mod problem;
mod query;
mod read;
mod redirect;
mod representation;
pub(super) mod room;
mod routes;
mod serial;
mod siblings;
mod state;
mod transact;
mod transaction;
mod update;
mod upload;
mod write;
mod write_timeout;

pub(crate) use changes::EventJson;
pub use host::AllowedHost;

use super::Token;
use super::accept::{Refusals, serve_listener};
use super::authenticator::Authenticator;
use crate::server::{Ability, Gateway, LocalClient};
use crate::transport::Socket;
use axum::http::{Method, Uri};
use connection::serve_client;
use routes::{App, Transport};
use std::net::SocketAddr;
use std::rc::Rc;

pub(super) const REFUSALS: Refusals = Refusals {
    busy: b"HTTP/1.1 503 Service Unavailable\r\nRetry-After: 1\r\nContent-Length: 0\r\nConnection: close\r\n\r\n",
    plaintext: b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nContent-Length: 37\r\nConnection: close\r\n\r\n\
        this port requires TLS: use https://\n",
};

/// Creates an HTTP frontend for the address `listen`.
///
/// `token` is a bearer token with write rights, accepted besides the cluster's tokens. If it is set, every client needs a token.
///
/// `allowed_hosts` are the host names to accept besides `localhost` and IP addresses. Other names get status 421.
/// A non-empty list is always enforced. With an empty one, names are checked only on a loopback address without a token.
pub(crate) fn gateway(listen: String, insecure: bool, token: Option<Token>, allowed_hosts: Vec<AllowedHost>) -> Gateway {
    let serve = move |listener, client: LocalClient, connections_max| {
        client.declare_needed_ability(Ability::ServeMostKeys);
        let app = App::new(Authenticator::new(&listener, client.clone(), token), allowed_hosts, connections_max);
        let start_thread = move |client| {
            let app = Rc::new(app.with_client(client));
            move |socket, address| serve_socket(app.clone(), socket, address, connections_max)
        };
        Box::pin(serve_listener(listener, client, connections_max, REFUSALS, start_thread)) as _
    };
    Gateway { name: "http", listen, insecure, serve: Box::new(serve) }
}

async fn serve_socket(app: Rc<App>, socket: Socket, address: SocketAddr, connections_max: usize) {
    let is_loopback = socket.tcp().local_addr().is_ok_and(|address| address.ip().to_canonical().is_loopback());
    let transport = Transport { is_loopback, is_tls: socket.is_tls() };
    serve_client(socket, address, app.client(), connections_max, command_name, |request| app.handle(request, transport)).await;
}

/// The method and the start of the path, such as `GET /kv`. The rest may be a key or a secret.
fn command_name(method: &Method, uri: &Uri) -> String {
    format!("{:.16} /{:.16}", method.as_str(), uri.path().split('/').nth(1).unwrap_or_default())
}
