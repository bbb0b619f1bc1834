//! Flags shared by all commands that connect to a cluster.

use super::{Exit, output};
use crate::client::{Client, ClientTls, Connector, Options, TlsError, Token};
use crate::transport::read_pem;
use crate::wire::{SECRET_BYTES_MAX, Secret};
use std::path::{Path, PathBuf};

/// Flags shared by all commands that connect to a cluster.
#[derive(clap::Args, Clone, Debug)]
pub struct GlobalArgs {
    /// Contact points, HOST:PORT[,HOST:PORT…]; one reachable peer is enough
    #[arg(long, global = true, env = "HENGE_PEER", value_delimiter = ',', default_value = "127.0.0.1:7401", value_name = "ADDR")]
    #[arg(help_heading = "Global options")]
    pub peer: Vec<String>,
    /// File containing the cluster's shared secret
    #[arg(long, global = true, env = "HENGE_SECRET_FILE", value_name = "FILE", help_heading = "Global options")]
    pub secret_file: Option<PathBuf>,
    /// File containing a token from `henge token create`
    #[arg(long, global = true, env = "HENGE_TOKEN_FILE", value_name = "FILE", help_heading = "Global options")]
    pub token_file: Option<PathBuf>,
    /// Use TLS, and trust the CAs in this PEM file
    #[arg(long, global = true, env = "HENGE_TLS_CA", value_name = "FILE", help_heading = "Global options")]
    pub tls_ca: Option<PathBuf>,
    /// A peer's PEM certificate chain; a command that presents it has a peer's rights
    #[arg(long, global = true, env = "HENGE_TLS_CERT", value_name = "FILE", help_heading = "Global options")]
    pub tls_cert: Option<PathBuf>,
    /// The PEM private key of --tls-cert
    #[arg(long, global = true, env = "HENGE_TLS_KEY", value_name = "FILE", help_heading = "Global options")]
    pub tls_key: Option<PathBuf>,
    /// Prefer the peers of this zone [default: the nearest]
    #[arg(long, global = true, env = "HENGE_IN_ZONE", value_name = "ZONE", help_heading = "Global options")]
    pub in_zone: Option<String>,
    /// Print one JSON object per line
    #[arg(long, global = true, help_heading = "Global options")]
    pub json: bool,
}

impl GlobalArgs {
    /// Builds the client options. Exit code 2 if the secret cannot be loaded.
    pub fn options(&self) -> Result<Options, Exit> {
        let secret = self.secret_file.as_deref().map(read_secret).transpose()?;
        Ok(Options { secret, ..Options::default() })
    }

    /// Reads all credentials. Exit code 2 if one cannot be loaded.
    pub fn connector(&self) -> Result<Connector, Exit> {
        let tls = match (&self.tls_ca, &self.tls_cert, &self.tls_key) {
            (None, None, None) => None,
            (Some(ca), None, None) => Some(client_tls(ca, None)?),
            (Some(ca), Some(certificate), Some(key)) => Some(client_tls(ca, Some((certificate, key)))?),
            _ => return Err(Exit::new(Exit::USAGE, "--tls-cert and --tls-key need each other and --tls-ca")),
        };
        let token = self.token_file.as_deref().map(read_token).transpose()?;
        Ok(Connector { token, tls, zone: self.in_zone.clone(), ..self.options()?.into() })
    }

    /// Connects to the cluster. Exit code 3 if no peer is reachable, 4 if the handshake is rejected.
    pub async fn connect(&self) -> Result<Client, Exit> {
        let client = Client::connect_with(&self.peer, self.connector()?).await?;
        if let Some((zone, ring)) = self.in_zone.as_ref().zip(client.known_ring())
            && ring.members.iter().all(|member| member.zone != *zone)
        {
            output::eprint_line(format!("warning: no member is in zone {zone:?}; `henge cluster status` lists the zones"));
        }
        Ok(client)
    }
}

/// Reads a shared secret. Exit code 2 if the file is unreadable or the secret is invalid.
pub(super) fn read_secret(file: &Path) -> Result<Secret, Exit> {
    let invalid = |reason: String| Exit::new(Exit::USAGE, format!("cannot use secret file {}: {reason}", file.display()));
    let contents = read_credential(file).map_err(|error| invalid(error.to_string()))?;
    Secret::new(&contents).map_err(|error| invalid(error.to_string()))
}

/// Reads a token. Exit code 2 if the file is unreadable or the token is invalid.
pub(super) fn read_token(file: &Path) -> Result<Token, Exit> {
    let invalid = |reason: String| Exit::new(Exit::USAGE, format!("cannot use token file {}: {reason}", file.display()));
    let contents = read_credential(file).map_err(|error| invalid(error.to_string()))?;
    Token::new(&contents).map_err(|error| invalid(error.to_string()))
}

/// Reads the CAs, and any certificate with its key.
pub(super) fn client_tls(ca: &Path, identity: Option<(&Path, &Path)>) -> Result<ClientTls, Exit> {
    let read = || -> Result<ClientTls, TlsError> {
        match identity {
            None => ClientTls::new(&read_pem(ca)?),
            Some((certificate, key)) => ClientTls::with_certificate(&read_pem(ca)?, &read_pem(certificate)?, &read_pem(key)?),
        }
    };
    read().map_err(|error| Exit::new(Exit::USAGE, error.to_string()))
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
