//! The Redis frontend (RESP 2 and 3). docs/use/redis.md lists the supported commands and how they differ from Redis.
//!
//! [`framing`] parses commands, `crate::ops::redis` runs them, and `encoding` encodes their responses. The commands that concern
//! the connection or the server are in `session`, `clients`, `info`, `server_info`, `slow_log`, `subscriptions`, `monitor` and
//! `sentinel`.
//!
//! The codec is implemented here because the maintained crate, `redis-protocol`, recurses without limit on nested arrays and
//! encodes some integers with an extra byte. `tests/resp.rs` uses that crate to decode our responses.

mod backend;
mod buffer;
mod client_info;
mod clients;
mod command_stats;
mod connection;
mod encoding;
mod error_stats;
pub mod framing;
mod frontend;
mod info;
mod inline;
mod input;
mod inquiries;
mod large_reads;
mod monitor;
mod reply_mode;
mod script_host;
mod script_pool;
mod sentinel;
mod serial;
mod server_info;
mod session;
mod slow_log;
mod streamed;
mod subscriptions;

use super::Token;
use super::accept::{Refusals, serve_listener};
use super::authenticator::Authenticator;
use crate::limits::{RESP_REQUESTS_MAX, RESP_THREAD_REQUESTS_MIN};
pub use crate::ops::redis::Feature;
pub(crate) use crate::ops::redis::{Allowance, Policy, Quorums};
use crate::ops::redis::{SerialDatabases, SerialSettings};
pub use crate::ops::redis::{glob, json_path};
use crate::server::{Ability, Gateway, LocalClient, SERIAL_FRONTEND, Serve};
pub(crate) use encoding::encode_command;
use frontend::{PerThread, Shared};
use sentinel::Sentinel;
pub(crate) use sentinel::{Discovery, MasterName};
use std::rc::Rc;
use std::sync::Arc;
use tokio::net::TcpListener;

/// Creates the sharded port for the address `listen`.
///
/// `token` has write rights, and is accepted by `AUTH` or `HELLO` besides the cluster's tokens. If it is set, every client needs a
/// token.
pub(crate) fn gateway(listen: String, insecure: bool, token: Option<Token>, policy: Policy, discovery: Discovery) -> Gateway {
    let serve = server(&listen, token, policy, discovery, None);
    Gateway { name: "resp", listen, insecure, serve }
}

/// Like [`gateway`], for the port of the serial databases.
pub(crate) fn serial_gateway(
    listen: String,
    insecure: bool,
    token: Option<Token>,
    discovery: Discovery,
    mut settings: SerialSettings,
    allowance: Allowance,
) -> Gateway {
    // The reply to a committed pop may have to wait for a script in another database.
    settings.hold_timeout = settings.hold_timeout.max(2 * allowance.time);

    let databases = SerialDatabases::new(settings);
    let serve = server(&listen, token, Policy { allowance, ..Policy::serial() }, discovery, Some(databases));
    Gateway { name: SERIAL_FRONTEND, listen, insecure, serve }
}

fn server(
    listen: &str,
    token: Option<Token>,
    policy: Policy,
    discovery: Discovery,
    databases: Option<Arc<SerialDatabases>>,
) -> Serve {
    const REFUSALS: Refusals = Refusals {
        busy: b"-ERR max number of clients reached\r\n",
        plaintext: b"-ERR this port requires TLS: use rediss:// or redis-cli --tls\r\n",
    };

    let ability = if databases.is_some() { Ability::ServeSerial } else { Ability::ServeSharded(policy.quorums) };
    let sentinel = Sentinel::new(discovery, listen, ability);
    Box::new(move |listener: TcpListener, client: LocalClient, connections_max| {
        let address = listener.local_addr().map(|address| address.to_string()).unwrap_or_default();
        let authenticator = Authenticator::new(&listener, client.clone(), token);
        let public_address = listener.local_addr().ok().and_then(|bound| sentinel.public_address(bound, &client));
        if let Some(databases) = &databases {
            databases.address.get_or_init(|| public_address.as_ref().unwrap_or(&address).clone());
            // The peer answers probes before this frontend begins to serve.
            databases.usage.condition.set_loading(true);
            client.set_serial_databases(databases.clone());
        }

        client.declare_needed_ability(ability);
        let shared = Shared::new(address, connections_max, &client, &policy, sentinel, databases.clone());
        let global = shared.commands.clone();
        let inquiries = inquiries::serve(shared.clone(), client.clone(), policy.clone());
        let feed = monitor::serve(shared.clone(), client.clone());
        let serial_policy = policy.clone();
        let monitor = shared.sentinel.monitor.clone().run(client.clone(), public_address);

        let start_thread = move |client: LocalClient| {
            // The serial port may be set up after the sharded port, but both are before either serves.
            if !policy.is_serial
                && let Some(address) = client.serial_databases().and_then(|serial| serial.address.get())
            {
                shared.commands.serial_address.get_or_init(|| address.as_str().into());
            }

            let requests_max = (RESP_REQUESTS_MAX / client.workers().len()).max(RESP_THREAD_REQUESTS_MIN);
            let thread =
                Rc::new(PerThread::new(&shared, authenticator.with_client(client.limited_to(requests_max)), policy.clone()));
            move |socket, address| connection::serve(thread.clone(), socket, address)
        };

        let connections = serve_listener(listener, client.clone(), connections_max, REFUSALS, start_thread);
        let serving = async move {
            let Some(databases) = databases else { return connections.await };
            if let Err(error) = serial::serve(databases, client, global, serial_policy, connections).await {
                tracing::error!(%error, "cannot start the serial databases; raise the limit on threads and restart the peer");
            }
        };

        Box::pin(async move {
            tokio::select! {
                () = serving => {}
                never = monitor => match never {},
                never = inquiries => match never {},
                never = feed => match never {},
            }
        })
    })
}
