//! Certificates and keys in PEM form.

use super::TlsError;
#[cfg(feature = "server")]
use crate::auth::Validity;
use crate::auth::text_file;
use crate::limits::PEM_FILE_BYTES_MAX;
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::fs::File;
use std::io::Read;
use std::path::Path;
#[cfg(feature = "server")]
use x509_parser::parse_x509_certificate;

/// Reads a PEM file.
pub(crate) fn read_pem(path: &Path) -> Result<Vec<u8>, TlsError> {
    let mut contents = Vec::new();
    match File::open(path).and_then(|file| file.take(PEM_FILE_BYTES_MAX + 1).read_to_end(&mut contents)) {
        Ok(bytes) if bytes as u64 <= PEM_FILE_BYTES_MAX => Ok(contents),
        Ok(_) => Err(TlsError::new(format!("{} exceeds {PEM_FILE_BYTES_MAX} bytes; give a PEM file", path.display()))),
        Err(error) => Err(TlsError::new(format!("cannot read {}: {error}", path.display()))),
    }
}

/// Parses at least one certificate. `flag` names the input in errors, which never quote it: it may hold a key.
pub(crate) fn certificates(flag: &str, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text_file::normalize(pem)).collect();
    parsed.ok().filter(|all| !all.is_empty()).ok_or_else(|| {
        TlsError::new(format!("{flag} has no valid BEGIN CERTIFICATE block; give a PEM file (`openssl x509 -inform der` converts)"))
    })
}

/// Parses a PKCS #8, PKCS #1 or SEC 1 key.
pub(super) fn private_key(flag: &str, pem: &[u8]) -> Result<PrivateKeyDer<'static>, TlsError> {
    PrivateKeyDer::from_pem_slice(&text_file::normalize(pem))
        .map_err(|_| TlsError::new(format!("{flag} has no unencrypted PEM private key; `openssl pkey` converts and decrypts keys")))
}

pub(super) fn roots(authorities: &[CertificateDer<'static>]) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(authorities.iter().cloned());
    if roots.is_empty() { Err(TlsError::new("--tls-ca has no usable certificate")) } else { Ok(roots) }
}

/// The validity period of a DER certificate.
#[cfg(feature = "server")]
pub(super) fn validity(certificate: &[u8]) -> Option<Validity> {
    let (_, parsed) = parse_x509_certificate(certificate).ok()?;
    Some(Validity { not_before: parsed.validity().not_before.timestamp(), not_after: parsed.validity().not_after.timestamp() })
}

/// True if the DER certificate `authority` has the name that `certificate` gives as its issuer.
#[cfg(feature = "server")]
pub(super) fn is_issuer(authority: &[u8], certificate: &[u8]) -> bool {
    matches!(
        (parse_x509_certificate(authority), parse_x509_certificate(certificate)),
        (Ok((_, authority)), Ok((_, certificate))) if authority.subject() == certificate.issuer()
    )
}
