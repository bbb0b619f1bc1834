//! The address of a Redis server, and the credentials for it.

use super::{Exit, Options};
use crate::transport::{ClientTls, TlsError, read_pem};
use bytes::Bytes;
use percent_encoding::percent_decode_str;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

const PORT_DEFAULT: u16 = 6379;
/// Each scheme, and whether it has TLS.
const SCHEMES: [(&str, bool); 4] = [("redis", false), ("rediss", true), ("valkey", false), ("valkeys", true)];
/// Where Debian, Fedora and macOS keep their CAs.
const SYSTEM_CA_FILES: [&str; 3] = ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];

pub(super) struct Endpoint {
    pub url: Url,
    pub tls: Option<ClientTls>,
    /// How long the server may be silent.
    pub timeout: Duration,
}

#[derive(Clone, PartialEq, Debug)]
pub(super) struct Url {
    has_tls: bool,
    /// `HOST:PORT`. Messages show only this part.
    pub address: String,
    pub user: Option<Bytes>,
    pub password: Option<Bytes>,
    /// `None` for all.
    pub database: Option<u64>,
}

/// True for a URL of any scheme. As the name of a missing file, it would be printed with its password.
pub(in crate::cli::load) fn is_url(text: &str) -> bool {
    text.contains("://")
}

pub(super) fn sentinel_refusal() -> Exit {
    Exit::new(Exit::USAGE, "that is a sentinel: give redis:// and the address that SENTINEL GET-MASTER-ADDR-BY-NAME returns")
}

/// The rest of a URL, and whether it has TLS.
fn strip_scheme(text: &str) -> Option<(&str, bool)> {
    let (scheme, rest) = text.split_once("://")?;
    SCHEMES.iter().find(|(known, _)| scheme.eq_ignore_ascii_case(known)).map(|(_, has_tls)| (rest, *has_tls))
}

impl Url {
    pub fn covers(&self, database: u64) -> bool {
        self.database.is_none_or(|only| only == database)
    }

    /// `SCHEME://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE]`. As for `redis-cli`, a single word before the `@` is the password.
    fn parse(text: &str) -> Option<Url> {
        let (rest, has_tls) = strip_scheme(text)?;
        let (credentials, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (user, password) = credentials.split_once(':').unwrap_or(("", credentials));
        let decode = |part: &str| (!part.is_empty()).then(|| percent_decode_str(part).collect());

        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (host, port) = match authority.rsplit_once(':').filter(|_| !authority.ends_with(']')) {
            Some((host, port)) => (host, port.parse().ok()?),
            None => (authority, PORT_DEFAULT),
        };
        let is_host = !host.is_empty() && !host.contains('?') && (host.starts_with('[') || !host.contains(':'));
        let database = if path.is_empty() { None } else { Some(path.parse().ok()?) };

        is_host.then(|| Url {
            has_tls,
            address: format!("{host}:{port}"),
            user: decode(user),
            password: decode(password),
            database,
        })
    }
}

impl Endpoint {
    pub fn parse(text: &str, options: &Options, timeout: Duration) -> Result<Endpoint, Exit> {
        if text.split_once("://").is_some_and(|(scheme, _)| scheme.to_lowercase().contains("sentinel")) {
            return Err(sentinel_refusal());
        }

        // The text may have a password.
        let invalid = || Exit::new(Exit::USAGE, "the URL is invalid: write redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE]");
        let mut url = Url::parse(text).ok_or_else(invalid)?;
        if url.password.is_none() {
            url.password = std::env::var_os("REDISCLI_AUTH").filter(|text| !text.is_empty()).map(|text| text.into_vec().into());
        }

        if options.has_tls_files() && !url.has_tls {
            return Err(Exit::new(Exit::USAGE, "the --redis-tls flags need a URL that starts with rediss://"));
        }
        let tls = url.has_tls.then(|| load_tls(options)).transpose()?;
        Ok(Endpoint { url, tls, timeout })
    }
}

fn load_tls(options: &Options) -> Result<ClientTls, Exit> {
    let of_system = || SYSTEM_CA_FILES.iter().map(PathBuf::from).find(|path| path.exists());
    let ca = options.redis_tls_ca.clone().or_else(|| std::env::var_os("SSL_CERT_FILE").map(PathBuf::from)).or_else(of_system);
    let ca = ca.ok_or_else(|| Exit::new(Exit::USAGE, "this system has no file of CAs: give --redis-tls-ca"))?;

    let identity = options.redis_tls_cert.as_deref().zip(options.redis_tls_key.as_deref());
    read_tls(&ca, identity).map_err(|error| Exit::new(Exit::USAGE, describe_tls(&error)))
}

fn read_tls(ca: &Path, identity: Option<(&Path, &Path)>) -> Result<ClientTls, TlsError> {
    match identity {
        Some((certificate, key)) => ClientTls::with_certificate(&read_pem(ca)?, &read_pem(certificate)?, &read_pem(key)?),
        None => ClientTls::new(&read_pem(ca)?),
    }
}

/// Rewords a TLS error for a Redis server. The original message is written for a connection to a peer.
pub(super) fn describe_tls(error: &TlsError) -> String {
    if error.is_plaintext { "it has no TLS; use redis://".into() } else { error.to_string().replace("--tls-", "--redis-tls-") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_has_optional_credentials_a_port_and_a_database() {
        let plain = || Url { has_tls: false, address: "host:6379".into(), user: None, password: None, database: None };
        for (text, expected) in [
            ("redis://host", plain()),
            ("VALKEY://host/", plain()),
            ("redis://secret@host", Url { password: Some("secret".into()), ..plain() }),
            ("redis://:a:b@c/d%25@host/2", Url { password: Some("a:b@c/d%".into()), database: Some(2), ..plain() }),
            (
                "redis://ada:x@host:1",
                Url { address: "host:1".into(), user: Some("ada".into()), password: Some("x".into()), ..plain() },
            ),
            ("rediss://[::1]", Url { has_tls: true, address: "[::1]:6379".into(), ..plain() }),
        ] {
            assert_eq!(Url::parse(text), Some(expected), "{text}");
        }
        for invalid in ["redis://", "redis://host:x", "redis://host:70000", "redis://host/x", "redis://host?db=1", "redis://::1"] {
            assert_eq!(Url::parse(invalid), None, "{invalid}");
        }
    }
}
