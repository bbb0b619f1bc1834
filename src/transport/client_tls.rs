//! The TLS configuration of a dialler.

use super::identity::{Identity, PEER_FLAGS, key_error, provider};
use super::{TlsError, pem};
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::version::TLS13;
use std::fmt;
use std::sync::{Arc, PoisonError, RwLock};

/// The CAs that a client trusts, and its own certificate if it has one. The peer's certificate must name the host that is dialled.
#[derive(Clone)]
pub struct ClientTls {
    /// A peer replaces it when it reloads its files.
    config: Arc<RwLock<Arc<ClientConfig>>>,
    /// Whether to dial again in plaintext if the remote side has no TLS.
    pub(super) allows_plaintext: bool,
    /// The name to verify in place of the host that is dialled.
    pub(super) expected_host: Option<Arc<str>>,
}

impl ClientTls {
    /// Trusts the CAs in a PEM bundle, and no others.
    ///
    /// # Errors
    /// If it has no usable certificate.
    pub fn new(ca: &[u8]) -> Result<ClientTls, TlsError> {
        Ok(ClientTls::of(client_config(ca, None)?, false))
    }

    /// Like [`ClientTls::new`], and presents a PEM certificate chain with its key. Such a client has all the rights of a peer.
    ///
    /// # Errors
    /// If any of the three is unusable, or the key does not belong to the certificate.
    pub fn with_certificate(ca: &[u8], certificate: &[u8], key: &[u8]) -> Result<ClientTls, TlsError> {
        Ok(ClientTls::of(client_config(ca, Some((certificate, key)))?, false))
    }

    /// Verifies that the certificate names `host`, whichever address is dialled.
    pub(crate) fn expecting(self, host: &str) -> ClientTls {
        ClientTls { expected_host: Some(host.into()), ..self }
    }

    pub(super) fn of(config: ClientConfig, allows_plaintext: bool) -> ClientTls {
        ClientTls { config: Arc::new(RwLock::new(Arc::new(config))), allows_plaintext, expected_host: None }
    }

    pub(super) fn config(&self) -> Arc<ClientConfig> {
        self.config.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn replace(&self, config: ClientConfig) {
        *self.config.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(config);
    }
}

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientTls").finish_non_exhaustive()
    }
}

pub(super) fn client_config(ca: &[u8], identity: Option<(&[u8], &[u8])>) -> Result<ClientConfig, TlsError> {
    let unusable = |error| key_error(PEER_FLAGS, error);
    let builder = ClientConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13]).map_err(unusable)?;
    let builder = builder.with_root_certificates(pem::roots(&pem::certificates("--tls-ca", ca)?)?);
    let mut config = match identity {
        None => builder.with_no_client_auth(),
        Some((chain, key)) => {
            let identity = Identity::parse(PEER_FLAGS, chain, key)?;
            builder.with_client_auth_cert(identity.chain, identity.key).map_err(unusable)?
        }
    };
    config.resumption = Resumption::disabled();
    Ok(config)
}
