//! Signs certificates as an existing CA, which `tls init` need not have made.

use crate::auth::text_file;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rcgen::{CertificateParams, Issuer, KeyIdMethod, KeyPair, PublicKeyData, SigningKey};
use x509_parser::asn1_rs::{Any, BitString, FromDer, Sequence, ToDer};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ParsedExtension;
use x509_parser::parse_x509_certificate;
use x509_parser::x509::X509Version;

/// Why a CA cannot issue certificates.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unusable {
    #[error("ca.key is not an unencrypted PEM private key")]
    Key,
    #[error("ca.key does not belong to any certificate in ca.pem")]
    Mismatch,
    #[error("the certificate in ca.pem is not that of a CA, or may not sign certificates")]
    NotAuthority,
    #[error("the certificate in ca.pem has expired or is not valid yet")]
    OutsideValidity,
}

pub(super) struct Signer {
    issuer: Issuer<'static, KeyPair>,
    /// The CA's subject in DER.
    name: Vec<u8>,
}

impl Signer {
    /// Uses the certificate of `key`. The bundle has others while one CA replaces another, or if the CA is an intermediate.
    pub(super) fn new(bundle: &[impl AsRef<[u8]>], key: &[u8]) -> Result<Signer, Unusable> {
        let key = KeyPair::from_pem(&String::from_utf8_lossy(&text_file::normalize(key))).map_err(|_| Unusable::Key)?;
        let parsed = bundle.iter().filter_map(|der| parse_x509_certificate(der.as_ref()).ok()).map(|(_, parsed)| parsed);
        let own = parsed.filter(|parsed| *parsed.public_key().subject_public_key.data == *key.der_bytes());
        let own = own.max_by_key(|parsed| parsed.validity().is_valid()).ok_or(Unusable::Mismatch)?;

        // Peers take a trusted CA as it is, but OpenSSL and browsers check these two.
        if !may_sign(&own) {
            return Err(Unusable::NotAuthority);
        }
        if !own.validity().is_valid() {
            return Err(Unusable::OutsideValidity);
        }

        let mut params = CertificateParams::default();
        for extension in own.extensions() {
            if let ParsedExtension::SubjectKeyIdentifier(id) = extension.parsed_extension() {
                params.key_identifier_method = KeyIdMethod::PreSpecified(id.0.to_vec());
            }
        }
        Ok(Signer { issuer: Issuer::new(params, key), name: own.subject().as_raw().to_vec() })
    }

    /// Returns a certificate for `key` in PEM form.
    pub(super) fn sign(&self, params: &CertificateParams, key: &KeyPair) -> Result<String, rcgen::Error> {
        let draft = params.signed_by(key, &self.issuer)?;
        let der = self.with_issuer_name(draft.der()).ok_or(rcgen::Error::CouldNotParseCertificate)?;
        let lines: Vec<String> = der.chunks(48).map(|line| STANDARD.encode(line)).collect();
        Ok(format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n")))
    }

    /// Puts the CA's subject into a certificate verbatim, and signs it again. Verifiers compare the two byte by byte, and rcgen
    /// cannot represent a name that repeats an attribute, such as `DC=org, DC=example`.
    fn with_issuer_name(&self, certificate: &[u8]) -> Option<Vec<u8>> {
        /// The index of the issuer's name, which follows the version, the serial number and the algorithm (RFC 5280, section 4.1).
        const ISSUER: usize = 3;

        let [body, algorithm, _] = elements(certificate)?[..] else { return None };
        let mut fields = elements(body)?;
        *fields.get_mut(ISSUER)? = &self.name;
        let body = sequence(&fields)?;
        let signature = BitString::new(0, &self.issuer.key().sign(&body).ok()?).to_der_vec().ok()?;
        sequence(&[&body, algorithm, &signature])
    }
}

/// True if the certificate may sign others. One of version 1 has no extensions that could forbid it.
fn may_sign(certificate: &X509Certificate<'_>) -> bool {
    let is_allowed = certificate.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
    is_allowed && (certificate.is_ca() || certificate.version() == X509Version::V1)
}

/// The encoded elements of a DER sequence.
fn elements(der: &[u8]) -> Option<Vec<&[u8]>> {
    let (_, outer) = Any::from_der(der).ok()?;
    let mut content = outer.data;
    let mut elements = Vec::new();
    while !content.is_empty() {
        let (rest, _) = Any::from_der(content).ok()?;
        elements.push(&content[..content.len() - rest.len()]);
        content = rest;
    }
    Some(elements)
}

fn sequence(elements: &[&[u8]]) -> Option<Vec<u8>> {
    Sequence::new(elements.concat().into()).to_der_vec().ok()
}
