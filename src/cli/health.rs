//! `henge health`: asks the peer on this machine whether it responds, with the address and credentials of its own configuration.

use super::cluster::survey::inspect;
use super::global::{Secrets, client_tls};
use super::options::{EffectiveOptions, PeerOptions};
use super::{Cli, Command, Exit, GlobalArgs, output};
use crate::client::{ClientTls, Connector, Options};
use crate::transport::host_of;
use clap::{ArgMatches, Parser};
use std::ffi::OsStr;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The flags of `henge health`: those of `serve`.
#[derive(clap::Args, Debug)]
pub struct Args {
    /// Use the flags of this process instead, if it runs `henge serve`; in a container that is process 1 (Linux only)
    #[arg(long)]
    pid: Option<u32>,
    /// TOML configuration file; flags and environment variables override it
    #[arg(long, env = "HENGE_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    options: PeerOptions,
}

/// With the time for connecting, this stays within the 5 s that the image allows its health check.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Succeeds if the peer responds, whatever the state of its cluster. No other peer is contacted.
pub async fn run(args: Args, matches: &ArgMatches, global: &GlobalArgs) -> Result<(), Exit> {
    let effective = match args.pid.and_then(command_line) {
        Some(Cli { command: Command::Serve(serve), global }) => {
            EffectiveOptions::resolve(serve.options, &global, matches, serve.config.as_deref())?
        }
        _ => EffectiveOptions::resolve(args.options, global, matches, args.config.as_deref())?,
    };
    let options = effective.options;

    let listen = options.listen.as_deref().unwrap_or_default();
    let secrets = Secrets::read(options.secret_file.as_deref(), options.old_secret_file.as_deref())?;
    let connector = Connector {
        tls: peer_tls(&options)?.map(|tls| tls.expecting(host_of(options.advertise.as_deref().unwrap_or(listen)))),
        old_secret: secrets.old,
        ..Options { secret: secrets.current, deadline: RESPONSE_TIMEOUT, ..Options::default() }.into()
    };

    let address = local_address(listen);
    let name = inspect(&address, &connector).await?.me.name;
    if global.json {
        output::print_line(serde_json::json!({ "name": name, "address": address, "state": "up" }))
    } else {
        output::print_line(format!("{name} responds at {address}"))
    }
}

/// The parsed arguments of a process that is henge, or an init program that has started it.
fn command_line(pid: u32) -> Option<Cli> {
    let line = std::fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    let words = line.strip_suffix(b"\0")?.split(|byte| *byte == 0).map(OsStr::from_bytes);
    Cli::try_parse_from(words.skip_while(|word| Path::new(word).file_name() != Some("henge".as_ref()))).ok()
}

fn peer_tls(options: &PeerOptions) -> Result<Option<ClientTls>, Exit> {
    let identity = options.tls_cert.as_deref().zip(options.tls_key.as_deref());
    options.tls_ca.as_deref().map(|ca| client_tls(ca, identity)).transpose()
}

/// Where a listener is reached from its own machine. The advertised address may need DNS or NAT, or lead to another peer.
fn local_address(listen: &str) -> String {
    match listen.parse::<SocketAddr>() {
        Ok(address) if address.ip().is_unspecified() => {
            let loopback: IpAddr = if address.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() };
            SocketAddr::new(loopback, address.port()).to_string()
        }
        _ => listen.to_string(),
    }
}
