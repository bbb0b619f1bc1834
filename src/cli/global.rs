//! Flags shared by all commands that connect to a cluster.

use super::Exit;
use crate::client::{Client, Options};
use crate::wire::{SECRET_BYTES_MAX, Secret};
use std::path::{Path, PathBuf};

/// Flags shared by all commands that connect to a cluster.
#[derive(clap::Args, Clone, Debug)]
pub struct Global {
    /// Contact points, HOST:PORT[,HOST:PORT…]; one reachable peer is enough
    #[arg(long, global = true, env = "HENGE_PEER", value_delimiter = ',', default_value = "127.0.0.1:7401", value_name = "ADDR")]
    #[arg(help_heading = "Global options")]
    pub peer: Vec<String>,
    /// File containing the cluster's shared secret
    #[arg(long, global = true, env = "HENGE_SECRET_FILE", value_name = "FILE", help_heading = "Global options")]
    pub secret_file: Option<PathBuf>,
    /// Print one JSON object per line
    #[arg(long, global = true, help_heading = "Global options")]
    pub json: bool,
}

impl Global {
    /// Builds the client options. Exit code 2 if the secret cannot be loaded.
    pub fn options(&self) -> Result<Options, Exit> {
        let secret = self.secret_file.as_deref().map(read_secret).transpose()?;
        Ok(Options { secret, ..Options::default() })
    }

    /// Connects to the cluster. Exit code 3 if no peer is reachable, 4 if the handshake is rejected.
    pub async fn connect(&self) -> Result<Client, Exit> {
        Ok(Client::connect(&self.peer, self.options()?).await?)
    }
}

/// Reads a shared secret. Exit code 2 if the file is unreadable or the secret is invalid.
pub(super) fn read_secret(file: &Path) -> Result<Secret, Exit> {
    let invalid = |reason: String| Exit::new(Exit::USAGE, format!("cannot use secret file {}: {reason}", file.display()));
    let contents = read_credential(file).map_err(|error| invalid(error.to_string()))?;
    Secret::new(&contents).map_err(|error| invalid(error.to_string()))
}

/// Reads a bounded prefix of a secret file. The bound leaves room for surrounding whitespace and guards against endless devices.
pub(super) fn read_credential(file: &Path) -> std::io::Result<Vec<u8>> {
    use std::io::Read;
    let mut contents = Vec::new();
    let explain = |error: std::io::Error| match error.kind() {
        kind @ std::io::ErrorKind::PermissionDenied => {
            std::io::Error::new(kind, format!("{error}; make it readable by uid {}", rustix::process::geteuid().as_raw()))
        }
        _ => error,
    };
    std::fs::File::open(file).map_err(explain)?.take(SECRET_BYTES_MAX as u64 * 2).read_to_end(&mut contents)?;
    Ok(contents)
}
