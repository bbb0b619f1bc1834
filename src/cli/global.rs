//! Flags shared by all commands that connect to a cluster.

use super::{Exit, output};
use crate::auth::text_file;
use crate::client::{Client, ClientTls, Connector, Options, TlsError, Token};
use crate::transport::read_pem;
use crate::wire::{SECRET_BYTES_MAX, Secret};
use std::io::Read;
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
        let secret = Secrets::read(self.secret_file.as_deref(), None)?.current;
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
        let secrets = Secrets::read(self.secret_file.as_deref(), None)?;
        let options = Options { secret: secrets.current, ..Options::default() };
        Ok(Connector { token, tls, zone: self.in_zone.clone(), old_secret: secrets.old, ..options.into() })
    }

    /// Connects to the cluster. Exit code 3 if no peer is reachable, 4 if the handshake is rejected.
    pub async fn connect(&self) -> Result<Client, Exit> {
        let client = Client::connect_with(&self.peer, self.connector()?).await?;
        if let Some(ring) = client.known_ring()
            && let Some(zone) = &self.in_zone
            && ring.members.iter().all(|member| member.zone != *zone)
        {
            output::eprint_line(format!("warning: no member is in zone {zone:?}; `henge cluster status` lists the zones"));
        }
        Ok(client)
    }
}

/// The shared secrets that a peer or a command offers and accepts.
pub(super) struct Secrets {
    pub(super) current: Option<Secret>,
    pub(super) old: Option<Secret>,
}

impl Secrets {
    /// Reads the current and the old secret. Exit code 2 if a file is unreadable or its secret is invalid.
    pub(super) fn read(file: Option<&Path>, old_file: Option<&Path>) -> Result<Secrets, Exit> {
        let mut secrets = file.map(Secrets::in_file).transpose()?.unwrap_or(Secrets { current: None, old: None });
        if let Some(old_file) = old_file {
            // Only two can be offered, and every release accepts the verbatim readings.
            let old = Secrets::in_file(old_file)?;
            secrets = Secrets { current: secrets.old.or(secrets.current), old: old.old.or(old.current) };
        }
        Ok(secrets)
    }

    /// Releases up to 0.4.0 take a byte order mark or a CR for part of the secret, so that reading counts as an old secret.
    fn in_file(file: &Path) -> Result<Secrets, Exit> {
        let invalid = |reason: String| Exit::new(Exit::USAGE, format!("cannot use secret file {}: {reason}", file.display()));
        let contents = read_credential(file).map_err(|error| invalid(error.to_string()))?;
        let text = text_file::normalize(&contents);

        let verbatim = if contents.trim_ascii() == text.trim_ascii() { None } else { Secret::new(&contents).ok() };
        match (Secret::new(&text), verbatim) {
            (Ok(secret), old) => Ok(Secrets { current: Some(secret), old }),
            (Err(_), Some(verbatim)) => Ok(Secrets { current: Some(verbatim), old: None }),
            (Err(error), None) => Err(invalid(error.to_string())),
        }
    }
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

/// Reads a small text file, such as a configuration, in UTF-8 or UTF-16 and with any line endings.
pub(super) fn read_text(file: &Path) -> std::io::Result<String> {
    /// Guards against a wrong path, such as that of an endless device.
    const BYTES_MAX: u64 = 16 << 20;

    let mut contents = Vec::new();
    if std::fs::File::open(file)?.take(BYTES_MAX + 1).read_to_end(&mut contents)? as u64 > BYTES_MAX {
        return Err(std::io::Error::other(format!("it exceeds {} MiB; check the path", BYTES_MAX >> 20)));
    }

    String::from_utf8(text_file::normalize(&contents)).map_err(|error| {
        let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let line = valid.split(|byte| *byte == b'\n').count();
        std::io::Error::other(format!("line {line} is not valid UTF-8; save the file as UTF-8"))
    })
}
