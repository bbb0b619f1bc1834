//! The TLS configuration with which `henge load` dials a Redis server. No connection to a peer uses it.

use super::establish::server_name;
use super::identity::{Flags, Identity, key_error, provider};
use super::redis_verifier::{RedisVerifier, Trust};
use super::{ClientTls, TlsError, read_pem};
use rustls::client::Resumption;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, InconsistentKeys};
use std::path::Path;
use std::sync::Arc;
use x509_parser::parse_x509_certificate;

const FLAGS: Flags = Flags { certificate: "--redis-tls-cert", key: "--redis-tls-key" };

pub(crate) struct RedisTls<'a> {
    pub verification: Verification<'a>,
    /// The files of the client's certificate chain and key.
    pub identity: Option<(&'a Path, &'a Path)>,
    /// The host in the URL.
    pub host: &'a str,
    /// The name to request and to verify in place of the host.
    pub name: Option<&'a str>,
}

#[derive(Clone, Copy)]
pub(crate) enum Verification<'a> {
    /// Trusts the certificates in a PEM file.
    Against(&'a Path),
    Skipped,
}

impl RedisTls<'_> {
    pub(crate) fn load(&self) -> Result<ClientTls, TlsError> {
        let trust = match self.verification {
            Verification::Against(file) => Some(Trust::new(&read_pem(file)?, self.name.unwrap_or(self.host))?),
            Verification::Skipped => None,
        };
        let verifier = RedisVerifier { trust, algorithms: provider().signature_verification_algorithms };

        let builder = ClientConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13, &TLS12]);
        let builder = builder.expect("the provider has cipher suites for both versions");
        let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match self.identity {
            Some((chain, key)) => builder.with_client_cert_resolver(Arc::new(read_identity(chain, key)?)),
            None => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();

        let tls = ClientTls::of(config, false);
        match self.name {
            // A common name may be any text, which SNI cannot carry.
            Some(name) if server_name(name).is_ok() => Ok(tls.expecting(name)),
            _ => Ok(tls),
        }
    }
}

/// Compares the key with the certificate here, because rustls would refuse an X.509 v1 certificate while doing so.
fn read_identity(chain: &Path, key: &Path) -> Result<SingleCertAndKey, TlsError> {
    let Identity { chain, key, .. } = Identity::parse(FLAGS, &read_pem(chain)?, &read_pem(key)?)?;
    let key = provider().key_provider.load_private_key(key).map_err(|error| key_error(FLAGS, error))?;

    let malformed = |_| TlsError::new(format!("the first certificate in {} is malformed", FLAGS.certificate));
    let certified_key = parse_x509_certificate(&chain[0]).map_err(malformed)?.1.public_key().raw.to_vec();
    if key.public_key().is_some_and(|public_key| public_key[..] != certified_key[..]) {
        return Err(key_error(FLAGS, InconsistentKeys::KeyMismatch.into()));
    }
    Ok(CertifiedKey::new(chain, key).into())
}
