//! TLS errors, worded for the operator.

use rustls::{AlertDescription, CertificateError, Error, OtherError};
use std::io;

/// Unusable certificates or keys, or a failed TLS handshake.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{message}")]
pub struct TlsError {
    message: String,
    /// The remote side did not answer with TLS.
    pub(crate) is_plaintext: bool,
}

impl TlsError {
    pub(super) fn new(message: impl Into<String>) -> TlsError {
        TlsError { message: message.into(), is_plaintext: false }
    }

    /// The TLS error that ended a connection, if that was the cause.
    pub(crate) fn of(error: &io::Error) -> Option<&TlsError> {
        error.get_ref()?.downcast_ref()
    }

    /// Explains an error on a connection.
    pub(super) fn on_connection(error: &Error, is_handshaking: bool) -> TlsError {
        let is_plaintext = is_handshaking && *error == Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType);
        let reason = match error {
            _ if is_plaintext => "it answered in plaintext; start it with --tls-cert, or connect without TLS".to_string(),
            // A verifier of our own has already worded its reason.
            Error::InvalidCertificate(CertificateError::Other(OtherError(reason))) if reason.is::<TlsError>() => reason.to_string(),
            Error::InvalidCertificate(error) => format!("its certificate {}", certificate_problem(error)),
            Error::AlertReceived(AlertDescription::CertificateExpired) => {
                "it rejected our certificate as expired or not yet valid; renew --tls-cert, or correct the clock".to_string()
            }
            Error::AlertReceived(AlertDescription::UnknownCA | AlertDescription::DecryptError) => {
                "it rejected our certificate, which was not issued by a CA that it trusts; check --tls-cert".to_string()
            }
            Error::AlertReceived(AlertDescription::BadCertificate | AlertDescription::UnsupportedCertificate) => {
                "it rejected our certificate; check the names and purposes in --tls-cert".to_string()
            }
            // TLS 1.2 has no alert of its own for a missing certificate.
            Error::AlertReceived(AlertDescription::HandshakeFailure) => {
                "it refused the handshake; it may need --tls-cert, or have no cipher suite in common with henge".to_string()
            }
            other => other.to_string(),
        };
        TlsError { message: format!("TLS failed: {reason}"), is_plaintext }
    }
}

impl From<TlsError> for io::Error {
    fn from(error: TlsError) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

/// Why a certificate is not accepted. The message completes "the certificate …".
#[derive(Debug, thiserror::Error)]
pub(crate) enum CertificateProblem {
    #[error("cannot be checked: {0}")]
    InvalidHost(TlsError),
    #[error("{}", certificate_problem(.0))]
    Rejected(CertificateError),
    #[error("has an unreadable issuer")]
    UnreadableIssuer,
    #[error("is invalid: {0}")]
    Other(Error),
}

impl From<Error> for CertificateProblem {
    fn from(error: Error) -> CertificateProblem {
        match error {
            Error::InvalidCertificate(error) => CertificateProblem::Rejected(error),
            other => CertificateProblem::Other(other),
        }
    }
}

/// Completes "the certificate …".
pub(super) fn certificate_problem(error: &CertificateError) -> String {
    use CertificateError::*;
    match error {
        Expired | ExpiredContext { .. } => "has expired; renew it, or correct the clock".into(),
        NotValidYet | NotValidYetContext { .. } => "is not valid yet; correct the clock".into(),
        UnknownIssuer | BadSignature => "was not issued by a CA in --tls-ca".into(),
        NotValidForNameContext { expected, .. } => {
            format!("is not valid for the name {}; issue one that has it, or use one of its names", expected.to_str())
        }
        InvalidPurpose | InvalidPurposeContext { .. } => {
            "lacks a purpose; a peer's needs both serverAuth and clientAuth, while --frontend-tls-cert needs only the first".into()
        }
        // For example a CA's own certificate, or one without extensions.
        other => format!("is unsuitable ({other}); a peer needs an X.509 v3 certificate with its names, issued by a separate CA"),
    }
}
