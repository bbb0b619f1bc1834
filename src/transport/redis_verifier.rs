//! Verifies the certificate of a Redis server.
//!
//! Redis uses OpenSSL, and the usual recipes for it make three kinds of certificate that webpki refuses:
//!
//! * A self-signed CA certificate. It is accepted if it is itself in the file of CAs, which identifies the server without a name.
//! * An X.509 v1 certificate. It is accepted if a CA in that file has signed it directly.
//! * One without alternative names. Its common name counts instead (RFC 6125, section 6.4.4).
//!
//! Redis's own `utils/gen-test-certs.sh` makes the last two kinds. Checking no name at all would let anyone with a certificate
//! from the same CA collect the password.

use super::error::certificate_problem;
use super::establish::server_name;
use super::{TlsError, pem};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::public_key_to_spki;
use rustls::{CertificateError, DigitallySignedStruct, Error, OtherError, RootCertStore, SignatureScheme};
use std::net::IpAddr;
use std::sync::Arc;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::parse_x509_certificate;
use x509_parser::x509::X509Version;

type Algorithms = &'static [&'static dyn SignatureVerificationAlgorithm];

#[derive(Debug)]
pub(super) struct RedisVerifier {
    /// `None` accepts any certificate whose key the server holds.
    pub(super) trust: Option<Trust>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

#[derive(Debug)]
pub(super) struct Trust {
    certificates: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
    /// The name that the operator gave. It counts at every node of a cluster, since nodes often announce only an IP address.
    name: String,
}

/// The certificates that a server has presented.
struct Chain<'a> {
    der: &'a CertificateDer<'a>,
    leaf: X509Certificate<'a>,
    intermediates: &'a [CertificateDer<'a>],
}

impl ServerCertVerifier for RedisVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        dialled: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(trust) = &self.trust else { return Ok(ServerCertVerified::assertion()) };
        let chain = Chain { der: end_entity, leaf: parse(end_entity)?, intermediates };
        check_dates(&chain.leaf, now).map_err(|error| refusal(&certificate_problem(&error)))?;

        let is_pinned = trust.certificates.iter().any(|trusted| trusted[..] == end_entity[..]);
        if !is_pinned {
            trust.check_issuer(&chain, now, self.algorithms.all).map_err(|error| refusal(&issuer_problem(&error)))?;
            trust.check_name(&chain, &dialled.to_str())?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let signer = parse(certificate)?;
        for &(scheme, algorithms) in self.algorithms.mapping {
            if scheme == signed.scheme && has_signed(&signer, message, signed.signature(), algorithms) {
                return Ok(HandshakeSignatureValid::assertion());
            }
        }
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let signer = parse(certificate)?;
        let key = SubjectPublicKeyInfoDer::from(signer.public_key().raw);
        verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl Trust {
    pub(super) fn new(bundle: &[u8], name: &str) -> Result<Trust, TlsError> {
        let certificates = pem::certificates("--redis-tls-ca", bundle)?;
        Ok(Trust { roots: pem::roots(&certificates)?, certificates, name: name.into() })
    }

    fn check_issuer(&self, chain: &Chain<'_>, now: UnixTime, algorithms: Algorithms) -> Result<(), Error> {
        let leaf = &chain.leaf;
        if leaf.version() != X509Version::V1 {
            let parsed = ParsedCertificate::try_from(chain.der)?;
            return verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, chain.intermediates, now, algorithms);
        }

        for authority in self.certificates.iter().flat_map(|der| parse(der)) {
            let is_named = authority.subject().as_raw() == leaf.issuer().as_raw();
            if is_named && has_signed(&authority, leaf.tbs_certificate.as_ref(), &leaf.signature_value.data, algorithms) {
                return Ok(());
            }
        }
        Err(CertificateError::UnknownIssuer.into())
    }

    fn check_name(&self, chain: &Chain<'_>, dialled: &str) -> Result<(), Error> {
        let common_name = self.usable_common_name(chain);
        let is_valid_for = |name: &str| match &common_name {
            Some(common_name) => common_name.eq_ignore_ascii_case(name),
            None => has_alternative_name(chain.der, name),
        };
        if is_valid_for(dialled) || is_valid_for(&self.name) {
            return Ok(());
        }

        let advice = match (common_name, first_alternative_name(&chain.leaf)) {
            (_, Some(name)) if name.starts_with("*.") => {
                format!("it names {name:?}. If that is your server, give its full name, without the *, as --redis-tls-name")
            }
            (Some(name), _) | (_, Some(name)) => {
                format!("it names {name:?}. If that is your server, give that name as --redis-tls-name")
            }
            (None, None) => "it has no usable name, so give the certificate itself as --redis-tls-ca".into(),
        };
        Err(refusal(&format!("is not valid for the name {}; {advice}", self.name)))
    }

    /// The common name, unless the certificate has alternative names. webpki applies a CA's name constraints only to those, so the
    /// common name does not count either if any CA has constraints.
    fn usable_common_name(&self, chain: &Chain<'_>) -> Option<String> {
        if !matches!(chain.leaf.subject_alternative_name(), Ok(None)) {
            return None;
        }
        if !are_unconstrained(&self.certificates) || !are_unconstrained(chain.intermediates) {
            return None;
        }
        chain.leaf.subject().iter_common_name().last()?.as_str().ok().map(String::from)
    }
}

fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    parse_x509_certificate(der).map(|(_, certificate)| certificate).map_err(|_| CertificateError::BadEncoding)
}

fn check_dates(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), CertificateError> {
    let now = now.as_secs() as i64;
    if now < certificate.validity().not_before.timestamp() {
        return Err(CertificateError::NotValidYet);
    }
    if now > certificate.validity().not_after.timestamp() {
        return Err(CertificateError::Expired);
    }
    Ok(())
}

/// True if one of the algorithms is meant for the signer's type of key, and confirms the signature.
fn has_signed(signer: &X509Certificate<'_>, message: &[u8], signature: &[u8], algorithms: Algorithms) -> bool {
    let key_info = signer.public_key();
    let key: &[u8] = &key_info.subject_public_key.data;
    algorithms.iter().any(|algorithm| {
        let fits_key = public_key_to_spki(&algorithm.public_key_alg_id(), key)[..] == *key_info.raw;
        fits_key && algorithm.verify_signature(key, message, signature).is_ok()
    })
}

fn are_unconstrained(authorities: &[CertificateDer<'_>]) -> bool {
    authorities.iter().all(|der| parse(der).is_ok_and(|authority| matches!(authority.name_constraints(), Ok(None))))
}

fn has_alternative_name(certificate: &CertificateDer<'_>, name: &str) -> bool {
    match (ParsedCertificate::try_from(certificate), server_name(name)) {
        (Ok(certificate), Ok(name)) => verify_server_name(&certificate, &name).is_ok(),
        _ => false,
    }
}

fn first_alternative_name(certificate: &X509Certificate<'_>) -> Option<String> {
    let names = &certificate.subject_alternative_name().ok()??.value.general_names;
    names.iter().find_map(|name| match *name {
        GeneralName::DNSName(host) => Some(host.to_string()),
        GeneralName::IPAddress(&[a, b, c, d]) => Some(IpAddr::from([a, b, c, d]).to_string()),
        GeneralName::IPAddress(octets) => Some(IpAddr::from(<[u8; 16]>::try_from(octets).ok()?).to_string()),
        _ => None,
    })
}

/// Completes "its certificate …".
fn issuer_problem(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "was not issued by a trusted CA; give its issuer, or the certificate itself, as --redis-tls-ca".into()
        }
        // For example a self-signed CA certificate, or one that is only for clients.
        other => format!("cannot be verified through a CA ({other}); give the certificate itself as --redis-tls-ca"),
    }
}

fn refusal(problem: &str) -> Error {
    let reason = TlsError::new(format!("its certificate {problem} (--redis-tls-insecure skips the verification)"));
    CertificateError::Other(OtherError(Arc::new(reason))).into()
}
