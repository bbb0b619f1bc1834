//! The TLS configuration of a peer, which can be reloaded while it runs.

use super::client_tls::client_config;
use super::error::CertificateProblem;
use super::establish::host_of;
use super::identity::{FrontendCertificate, Identity, PEER_FLAGS, provider, verify_name};
use super::pem_files::PemFiles;
use super::{ClientTls, TlsError, pem};
use crate::auth::{TlsReport, Validity};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

/// A peer's PEM files.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TlsFiles {
    /// The CAs that issue peers' certificates. Every holder of such a certificate counts as a peer.
    pub ca: PathBuf,
    /// This peer's certificate, followed by any intermediate ones.
    pub certificate: PathBuf,
    /// The peer's unencrypted private key.
    pub key: PathBuf,
}

/// The TLS settings of all of a peer's listeners and links. Clones share them.
#[derive(Clone)]
pub struct ServerTls {
    /// The CAs, the certificate and the key.
    files: Arc<PemFiles<3>>,
    address: Arc<str>,
    listeners: Arc<RwLock<Listeners>>,
    dialler: ClientTls,
}

struct Listeners {
    native: Arc<ServerConfig>,
    frontend: FrontendCertificate,
    ca: Validity,
}

impl ServerTls {
    /// Reads the files of the peer that advertises `address`. With `is_optional` it also accepts plaintext, and falls back to it for
    /// peers that have no TLS.
    ///
    /// # Errors
    /// If a file is unusable, or other peers would reject the certificate.
    pub fn load(files: TlsFiles, address: &str, is_optional: bool) -> Result<ServerTls, TlsError> {
        let TlsFiles { ca, certificate, key } = files;
        let (files, (listeners, dialler)) =
            PemFiles::load([ca, certificate.clone(), key], |contents| parse(&certificate, contents, Some(address)))?;
        let listeners = Arc::new(RwLock::new(listeners));
        let dialler = ClientTls::of(dialler, is_optional);
        Ok(ServerTls { files: Arc::new(files), address: address.into(), listeners, dialler })
    }

    /// Reads the files again. Open connections are not affected.
    ///
    /// # Errors
    /// As for [`ServerTls::load`]. The previous files stay in use.
    pub fn reload(&self) -> Result<(), TlsError> {
        self.files.reload(|contents| self.install(contents))
    }

    /// Reloads the files if they have been replaced. `None` if there is nothing new to report.
    pub(crate) fn poll(&self) -> Option<Result<(), TlsError>> {
        self.files.poll(|contents| self.install(contents))
    }

    /// Applies the checks of [`ServerTls::load`], except that of the name, to a CA bundle, a certificate and a key that are not
    /// written yet. `path` names the certificate in errors.
    pub(crate) fn check(path: &Path, contents: &[Vec<u8>; 3]) -> Result<(), TlsError> {
        parse(path, contents, None).map(drop)
    }

    /// False if plaintext is accepted too.
    pub fn is_required(&self) -> bool {
        !self.dialler.allows_plaintext
    }

    /// The settings for dialling other peers. They follow reloads.
    pub fn dialler(&self) -> &ClientTls {
        &self.dialler
    }

    /// The certificates in use.
    pub fn report(&self) -> TlsReport {
        let listeners = self.listeners();
        TlsReport { is_required: self.is_required(), certificate: listeners.frontend.validity, ca: listeners.ca }
    }

    pub(crate) fn native_config(&self) -> Arc<ServerConfig> {
        self.listeners().native.clone()
    }

    /// For frontends that have no certificate of their own.
    pub(crate) fn frontend_certificate(&self) -> FrontendCertificate {
        self.listeners().frontend.clone()
    }

    fn install(&self, contents: &[Vec<u8>; 3]) -> Result<(), TlsError> {
        let (listeners, dialler) = parse(&self.files.paths[1], contents, Some(&self.address))?;
        *self.listeners.write().unwrap_or_else(PoisonError::into_inner) = listeners;
        self.dialler.replace(dialler);
        Ok(())
    }

    fn listeners(&self) -> RwLockReadGuard<'_, Listeners> {
        self.listeners.read().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for ServerTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerTls").field("files", &self.files.paths).finish_non_exhaustive()
    }
}

fn parse(path: &Path, [ca, certificate, key]: &[Vec<u8>; 3], address: Option<&str>) -> Result<(Listeners, ClientConfig), TlsError> {
    let dialler = client_config(ca, Some((certificate, key)))?;
    let authorities = pem::certificates("--tls-ca", ca)?;
    let identity = Identity::parse(PEER_FLAGS, certificate, key)?;
    let roots = Arc::new(pem::roots(&authorities)?);
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider()).allow_unauthenticated().build();
    let verifier = verifier.map_err(|error| TlsError::new(format!("cannot use --tls-ca: {error}")))?;
    let invalid = |problem: CertificateProblem| TlsError::new(format!("the certificate in {} {problem}", path.display()));
    verify_own(&identity.chain, &roots, &*verifier, address).map_err(invalid)?;

    let issuers = authorities.iter().filter(|authority| identity.chain.iter().any(|issued| pem::is_issuer(authority, issued)));
    let ca = issuers.filter_map(|issuer| pem::validity(issuer)).max_by_key(|validity| validity.not_after);
    let ca = ca.ok_or_else(|| invalid(CertificateProblem::UnreadableIssuer))?;
    Ok((Listeners { native: identity.for_native(verifier)?, frontend: identity.for_frontends()?, ca }, dialler))
}

/// Applies the checks of the other peers, so that a mistake shows here and at once. `chain` must not be empty.
fn verify_own(
    chain: &[CertificateDer<'_>],
    roots: &RootCertStore,
    as_client: &dyn ClientCertVerifier,
    address: Option<&str>,
) -> Result<(), CertificateProblem> {
    let own = &chain[0];
    let intermediates = &chain[1..];
    let now = UnixTime::now();
    as_client.verify_client_cert(own, intermediates, now)?;
    let parsed = ParsedCertificate::try_from(own)?;
    let algorithms = provider().signature_verification_algorithms;
    verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, algorithms.all)?;
    // A wildcard address has an error of its own: it needs `--advertise`.
    let is_wildcard = |address| host_of(address).parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified());
    match address {
        Some(address) if !is_wildcard(address) => verify_name(own, address),
        _ => Ok(()),
    }
}
