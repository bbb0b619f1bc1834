//! A separate certificate for the HTTP and RESP listeners, which can be reloaded while they run.

use super::TlsError;
use super::error::certificate_problem;
use super::identity::{Flags, FrontendCertificate, Identity};
use super::pem_files::PemFiles;
use rustls::CertificateError;
use rustls::pki_types::UnixTime;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};
use x509_parser::parse_x509_certificate;

const FLAGS: Flags = Flags { certificate: "--frontend-tls-cert", key: "--frontend-tls-key" };

/// The certificate that the HTTP and RESP listeners present in place of the peer's. It may come from any CA, and needs no
/// `clientAuth`. Clones share it.
#[derive(Clone)]
pub struct FrontendTls {
    files: Arc<PemFiles<2>>,
    current: Arc<RwLock<FrontendCertificate>>,
    is_required: bool,
}

impl FrontendTls {
    /// Reads a PEM certificate, followed by any intermediate ones, and its unencrypted key. With `is_optional` the listeners also
    /// accept plaintext.
    ///
    /// # Errors
    /// If a file is unusable, the key belongs to another certificate, or the certificate is not valid now or not for a server.
    pub fn load(certificate: PathBuf, key: PathBuf, is_optional: bool) -> Result<FrontendTls, TlsError> {
        let (files, current) = PemFiles::load([certificate.clone(), key], |contents| parse(&certificate, contents))?;
        Ok(FrontendTls { files: Arc::new(files), current: Arc::new(RwLock::new(current)), is_required: !is_optional })
    }

    /// Reads the files again. Open connections are not affected.
    ///
    /// # Errors
    /// As for [`FrontendTls::load`]. The previous files stay in use.
    pub fn reload(&self) -> Result<(), TlsError> {
        self.files.reload(|contents| self.install(contents))
    }

    /// Reloads the files if they have been replaced. `None` if there is nothing new to report.
    pub(crate) fn poll(&self) -> Option<Result<(), TlsError>> {
        self.files.poll(|contents| self.install(contents))
    }

    pub(crate) fn is_required(&self) -> bool {
        self.is_required
    }

    pub(crate) fn certificate(&self) -> FrontendCertificate {
        self.current.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn install(&self, contents: &[Vec<u8>; 2]) -> Result<(), TlsError> {
        let certificate = parse(&self.files.paths[0], contents)?;
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = certificate;
        Ok(())
    }
}

impl fmt::Debug for FrontendTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FrontendTls").field("files", &self.files.paths).finish_non_exhaustive()
    }
}

fn parse(path: &Path, [chain, key]: &[Vec<u8>; 2]) -> Result<FrontendCertificate, TlsError> {
    let identity = Identity::parse(FLAGS, chain, key)?;
    match unsuitability(&identity.chain[0]) {
        Some(problem) => Err(TlsError::new(format!("the certificate in {} {problem}", path.display()))),
        None => identity.for_frontends(),
    }
}

/// Why every client would reject a DER certificate, whichever CAs it trusts. Completes "the certificate …".
fn unsuitability(certificate: &[u8]) -> Option<String> {
    let Ok((_, parsed)) = parse_x509_certificate(certificate) else { return Some("is malformed".into()) };
    let now = UnixTime::now().as_secs().cast_signed();
    if now < parsed.validity().not_before.timestamp() {
        return Some(certificate_problem(&CertificateError::NotValidYet));
    }
    if now > parsed.validity().not_after.timestamp() {
        return Some(certificate_problem(&CertificateError::Expired));
    }
    let purposes = parsed.extended_key_usage().ok().flatten()?.value;
    (!purposes.server_auth && !purposes.any).then(|| "lacks the purpose serverAuth".into())
}
