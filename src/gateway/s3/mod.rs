//! The S3 frontend. The API is documented in docs/use/s3.md, and its semantics are those of `ops::s3`.
//!
//! A handler takes the parameters and headers that it understands out of the `Request`, and calls `Request::finish` before it acts.
//! Whatever is left and could change the result then gets an error, so nothing is ignored by omission.

mod access;
mod body;
mod bucket;
mod budget;
mod chunked;
mod copy;
mod cors;
mod data;
mod delete;
mod expiry;
mod form;
mod headers;
mod health;
mod host;
mod lifecycle;
mod list;
mod multipart;
mod object;
mod policy;
mod request;
mod response;
mod routes;
mod signature;
mod signature_v2;
mod tags;
mod xml;

/// Everything that reads a client's input, for the fuzzer.
pub(crate) mod parsers {
    pub use super::chunked::ChunkDecoder;
    pub use super::cors::parse_cors;
    pub use super::delete::parse_deletion;
    pub use super::form::{Fields, FormPolicy, FormReader};
    pub use super::lifecycle::{lifecycle_document, parse_lifecycle};
    pub use super::multipart::parse_parts;
    pub use super::policy::parse_policy;
    pub use super::signature::check_request_head;
    pub use super::tags::{parse_tag_header, parse_tagging, tag_header};
    pub use super::xml::{Element, Xml};
}

pub(crate) use host::Domain;

use super::accept::serve_listener;
use super::http::REFUSALS;
use super::http::connection::{CommandName, serve_client};
use crate::server::{Ability, Gateway, LocalClient, spawn_boxed};
use crate::transport::{Socket, host_of};
use budget::{Budget, limited_client};
use expiry::{DueBuckets, expire_objects};
use routes::App;
use std::net::SocketAddr;
use std::rc::Rc;
use tokio::net::TcpListener;

/// Creates an S3 frontend for the address `listen`. It serves only public buckets without credentials, whatever the other listeners
/// do.
///
/// Buckets are virtual hosts under `domains`, `localhost` and the peer's own names.
pub(crate) fn gateway(listen: String, insecure: bool, mut domains: Vec<Domain>) -> Gateway {
    domains.extend(Domain::local());
    domains.extend(host_of(&listen).parse::<Domain>());

    let serve = move |listener: TcpListener, client: LocalClient, connections_max| {
        let address = listener.local_addr().map(|address| address.to_string()).unwrap_or_default();
        client.access().declare_listener(client.name(), &address, true);
        client.declare_needed_ability(Ability::ServeMostObjects);
        domains.extend(client.access().own_hosts.iter().filter_map(|host| host.parse::<Domain>().ok()));

        let due_buckets = DueBuckets::default();
        spawn_boxed(expire_objects(client.clone(), due_buckets.clone()));

        let start_thread = move |client| {
            let listing_client = limited_client(&client);
            let client = limited_client(&client);
            let budget = Budget(client.ledger().clone());
            let app = Rc::new(App {
                client,
                listing_client,
                buckets: Rc::default(),
                domains: domains.clone(),
                budget,
                due_buckets: due_buckets.clone(),
            });
            move |socket, address| serve_socket(app.clone(), socket, address, connections_max)
        };
        Box::pin(serve_listener(listener, client, connections_max, REFUSALS, start_thread)) as _
    };
    Gateway { name: "s3", listen, insecure, serve: Box::new(serve) }
}

async fn serve_socket(app: Rc<App>, socket: Socket, address: SocketAddr, connections_max: usize) {
    let is_tls = socket.is_tls();
    let command_name: CommandName = |method, _| format!("S3 {:.16}", method.as_str());
    serve_client(socket, address, &app.client, connections_max, command_name, |request| app.handle(request, is_tls)).await;
}
