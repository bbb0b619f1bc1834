//! The certificate chain and key that a listener presents.

use super::error::CertificateProblem;
use super::establish::{host_of, server_name};
use super::{TlsError, pem};
use crate::auth::Validity;
use rustls::client::verify_server_name;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::version::{TLS12, TLS13};
use rustls::{Error, ServerConfig, SupportedProtocolVersion};
use std::sync::Arc;

/// The options that give a certificate and its key, for error messages.
#[derive(Clone, Copy)]
pub(super) struct Flags {
    pub(super) certificate: &'static str,
    pub(super) key: &'static str,
}

pub(super) const PEER_FLAGS: Flags = Flags { certificate: "--tls-cert", key: "--tls-key" };

pub(super) struct Identity {
    /// Not empty. The listener's own certificate comes first.
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) key: PrivateKeyDer<'static>,
    flags: Flags,
}

/// The certificate and TLS configuration of the HTTP and RESP listeners.
#[derive(Clone)]
pub(crate) struct FrontendCertificate {
    pub(crate) config: Arc<ServerConfig>,
    /// The validity of the certificate in the chain that expires first.
    pub(crate) validity: Validity,
    own: CertificateDer<'static>,
}

impl Identity {
    pub(super) fn parse(flags: Flags, chain: &[u8], key: &[u8]) -> Result<Identity, TlsError> {
        Ok(Identity { chain: pem::certificates(flags.certificate, chain)?, key: pem::private_key(flags.key, key)?, flags })
    }

    /// For peers and native clients: TLS 1.3, with an optional client certificate.
    pub(super) fn for_native(&self, verifier: Arc<dyn ClientCertVerifier>) -> Result<Arc<ServerConfig>, TlsError> {
        self.server_config(&[&TLS13], verifier)
    }

    /// For HTTP and RESP: also TLS 1.2. It requests no certificate, which would make a browser prompt for one.
    #[cfg(feature = "server")]
    pub(super) fn for_frontends(&self) -> Result<FrontendCertificate, TlsError> {
        let validities = self.chain.iter().filter_map(|certificate| pem::validity(certificate));
        let unreadable = || TlsError::new(format!("{} has an unreadable validity period", self.flags.certificate));
        Ok(FrontendCertificate {
            config: self.server_config(&[&TLS13, &TLS12], WebPkiClientVerifier::no_client_auth())?,
            validity: validities.min_by_key(|validity| validity.not_after).ok_or_else(unreadable)?,
            own: self.chain[0].clone(),
        })
    }

    fn server_config(
        &self,
        versions: &[&'static SupportedProtocolVersion],
        verifier: Arc<dyn ClientCertVerifier>,
    ) -> Result<Arc<ServerConfig>, TlsError> {
        let unusable = |error| key_error(self.flags, error);
        let builder = ServerConfig::builder_with_provider(provider()).with_protocol_versions(versions).map_err(unusable)?;
        let builder = builder.with_client_cert_verifier(verifier);
        let mut config = builder.with_single_cert(self.chain.clone(), self.key.clone_key()).map_err(unusable)?;
        // A resumed session would skip the check of the certificate's expiry.
        (config.session_storage, config.send_tls13_tickets) = (Arc::new(NoServerSessionStorage {}), 0);
        Ok(Arc::new(config))
    }
}

impl FrontendCertificate {
    /// True if it is valid for the host of `address`.
    pub(crate) fn covers(&self, address: &str) -> bool {
        verify_name(&self.own, address).is_ok()
    }
}

/// Named explicitly, so that a program that embeds henge can install another default.
pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

pub(super) fn key_error(Flags { certificate, key }: Flags, error: Error) -> TlsError {
    match error {
        Error::InconsistentKeys(_) => TlsError::new(format!("{key} does not belong to the first certificate in {certificate}")),
        other => TlsError::new(format!("cannot use {certificate} with {key}: {other}")),
    }
}

/// Checks that a certificate is valid for the host of `address`.
pub(super) fn verify_name(certificate: &CertificateDer<'_>, address: &str) -> Result<(), CertificateProblem> {
    let name = server_name(host_of(address)).map_err(CertificateProblem::InvalidHost)?;
    let parsed = ParsedCertificate::try_from(certificate)?;
    Ok(verify_server_name(&parsed, &name)?)
}
