//! How to reach a Redis server: its URL, completed from the flags and the environment.

use super::Exit;
use super::url::{Transport, Url, UrlError, is_url, split_query};
use crate::transport::{ClientTls, RedisTls, TlsError, Verification, host_of};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::FileTypeExt;
use std::path::PathBuf;
use std::time::Duration;

/// Where Debian, Fedora and macOS keep their CAs.
const SYSTEM_CA_FILES: [&str; 3] = ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];

#[derive(Clone)]
pub(super) struct Endpoint {
    pub url: Url,
    pub tls: Option<ClientTls>,
    /// How long the server may be silent.
    pub timeout: Duration,
}

/// The flags for a Redis server with TLS.
#[derive(clap::Args, Clone, Default, PartialEq, Debug)]
#[group(id = "redis_tls")]
pub(super) struct TlsOptions {
    /// With rediss://, trust the CAs in this PEM file, or the server's own certificate [default: the CAs of the system]
    #[arg(long, value_name = "FILE", help_heading = "Redis")]
    redis_tls_ca: Option<PathBuf>,
    /// With rediss://, present this PEM certificate chain
    #[arg(long, value_name = "FILE", requires = "redis_tls_key", help_heading = "Redis")]
    redis_tls_cert: Option<PathBuf>,
    /// The PEM private key of --redis-tls-cert
    #[arg(long, value_name = "FILE", requires = "redis_tls_cert", help_heading = "Redis")]
    redis_tls_key: Option<PathBuf>,
    /// With rediss://, send this server name (SNI) and expect it in the certificate [default: the host in the URL]
    #[arg(long, value_name = "NAME", help_heading = "Redis")]
    redis_tls_name: Option<String>,
    /// With rediss://, accept any certificate. Whoever intercepts the connection gets the password and the data
    #[arg(long, help_heading = "Redis")]
    redis_tls_insecure: bool,
}

/// True if the argument of `henge load` names a server instead of a file. Even an invalid URL does: as the name of a missing file,
/// it would be printed with its password.
pub(in crate::cli::load) fn is_server(text: &str) -> bool {
    match std::fs::metadata(text) {
        // Standard input is a socket under some parents, such as Node.js.
        Ok(_) if text == "/dev/stdin" || text.starts_with("/dev/fd/") => false,
        Ok(metadata) => metadata.file_type().is_socket(),
        Err(_) => is_url(text) || std::fs::metadata(split_query(text).0).is_ok_and(|metadata| metadata.file_type().is_socket()),
    }
}

pub(super) fn sentinel_refusal() -> Exit {
    Exit::new(Exit::USAGE, UrlError::Sentinel.to_string())
}

impl Endpoint {
    pub fn parse(text: &str, options: &TlsOptions, timeout: Duration) -> Result<Endpoint, Exit> {
        let mut url = Url::parse(text).map_err(|error| Exit::new(Exit::USAGE, error.to_string()))?;
        if url.password.is_none() {
            url.password = std::env::var_os("REDISCLI_AUTH").filter(|text| !text.is_empty()).map(|text| text.into_vec().into());
        }

        let options = options.clone().with_files_of(&url);
        let has_tls = url.transport == Transport::Tls;
        if options.is_set() && !has_tls {
            return Err(Exit::new(Exit::USAGE, "certificates and the --redis-tls flags need a URL that starts with rediss://"));
        }

        let tls = if has_tls { Some(options.load(host_of(&url.address))?) } else { None };
        Ok(Endpoint { url, tls, timeout })
    }

    /// Another node of the same cluster, at `HOST:PORT`. As in the replies of Redis, an IPv6 address needs no brackets, and an
    /// empty host stands for that of this node.
    pub fn at(&self, address: &str) -> Endpoint {
        let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
        let host = match host.trim_matches(['[', ']']) {
            "" if self.url.transport == Transport::Unix => "localhost",
            "" => host_of(&self.url.address),
            host => host,
        };

        let mut node = self.clone();
        node.url.address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        if node.url.transport == Transport::Unix {
            node.url.transport = Transport::Tcp;
        }
        node
    }
}

impl TlsOptions {
    pub fn is_set(&self) -> bool {
        *self != TlsOptions::default()
    }

    /// Adds the files that the URL names. A flag wins, since the URL may have been written for another machine.
    fn with_files_of(self, url: &Url) -> TlsOptions {
        TlsOptions {
            redis_tls_ca: self.redis_tls_ca.or_else(|| url.ca_file.clone()),
            redis_tls_cert: self.redis_tls_cert.or_else(|| url.certificate_file.clone()),
            redis_tls_key: self.redis_tls_key.or_else(|| url.key_file.clone()),
            ..self
        }
    }

    fn load(&self, host: &str) -> Result<ClientTls, Exit> {
        let ca_file = self.redis_tls_ca.clone().or_else(system_ca_file);
        let verification = match &ca_file {
            _ if self.redis_tls_insecure => Verification::Skipped,
            Some(file) => Verification::Against(file),
            None => return Err(Exit::new(Exit::USAGE, "this system has no file of CAs: give --redis-tls-ca")),
        };

        let identity = match (self.redis_tls_cert.as_deref(), self.redis_tls_key.as_deref()) {
            // As in Python, the file of `ssl_certfile` may also hold the key.
            (Some(chain), key) => Some((chain, key.unwrap_or(chain))),
            (None, Some(_)) => return Err(Exit::new(Exit::USAGE, "the URL has ssl_keyfile: add ssl_certfile")),
            (None, None) => None,
        };

        let tls = RedisTls { verification, identity, host, name: self.redis_tls_name.as_deref() };
        tls.load().map_err(|error| Exit::new(Exit::USAGE, describe_tls(&error)))
    }
}

fn system_ca_file() -> Option<PathBuf> {
    let installed = || SYSTEM_CA_FILES.iter().map(PathBuf::from).find(|path| path.exists());
    std::env::var_os("SSL_CERT_FILE").map(PathBuf::from).or_else(installed)
}

/// Rewords a TLS error for a Redis server. The original message may be written for a connection to a peer.
pub(super) fn describe_tls(error: &TlsError) -> String {
    if error.is_plaintext { "it has no TLS; use redis://".into() } else { error.to_string().replace("--tls-", "--redis-tls-") }
}
