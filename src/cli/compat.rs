//! Public items of the first release that the commands no longer use.

use super::{Exit, GlobalArgs};
use crate::client::{Client, Options};
use std::path::PathBuf;

/// The connection flags without TLS and tokens. Programs build this struct literally, so it cannot gain fields.
#[derive(clap::Args, Clone, Debug)]
pub struct Global {
    /// Contact points, HOST:PORT[,HOST:PORT…]; one reachable peer is enough
    #[arg(long, global = true, env = "HENGE_PEER", value_delimiter = ',', default_value = "127.0.0.1:7401", value_name = "ADDR")]
    pub peer: Vec<String>,
    /// File containing the cluster's shared secret
    #[arg(long, global = true, env = "HENGE_SECRET_FILE", value_name = "FILE")]
    pub secret_file: Option<PathBuf>,
    /// Print one JSON object per line
    #[arg(long, global = true)]
    pub json: bool,
}

impl Global {
    /// Builds the client options. Exit code 2 if the secret cannot be loaded.
    pub fn options(&self) -> Result<Options, Exit> {
        self.widen().options()
    }

    /// Connects to the cluster. Exit code 3 if no peer is reachable, 4 if the handshake is rejected.
    pub async fn connect(&self) -> Result<Client, Exit> {
        self.widen().connect().await
    }

    fn widen(&self) -> GlobalArgs {
        let Global { peer, secret_file, json } = self.clone();
        GlobalArgs { peer, secret_file, json, token_file: None, tls_ca: None, tls_cert: None, tls_key: None, in_zone: None }
    }
}
