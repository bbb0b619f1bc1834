//! Requests that manage tokens or inspect a peer's security settings, and their replies.

use super::{Action, S3Secret, TokenHash, TokenRecord};
use serde::{Deserialize, Serialize};

/// A request from an operator's tool.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum AccessRequest {
    /// Returns [`AccessReply::Report`].
    Report,
    /// Returns [`AccessReply::Tokens`].
    List,
    /// Adds a token. The client generates it, and sends only the hash. Returns [`AccessReply::Changed`].
    Create(TokenRecord),
    /// Revokes the token of this name. Returns [`AccessReply::Changed`] or [`AccessReply::NotFound`].
    Revoke(String),
    /// Like `Create`, for a token that can also sign S3 requests.
    CreateWithSecret(TokenRecord, S3Secret),
    /// Returns [`AccessReply::Names`] of the tokens that have an S3 secret.
    ListWithSecrets,
    /// Like `Create` or `CreateWithSecret`, for a token that expires at this time, in Unix milliseconds.
    CreateExpiring(TokenRecord, Option<S3Secret>, u64),
    /// Returns [`AccessReply::Expiries`].
    ListExpiries,
}

/// The reply to an [`AccessRequest`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum AccessReply {
    /// The peer's settings.
    Report(SecurityReport),
    /// The live tokens, according to this peer.
    Tokens(Vec<TokenRecord>),
    /// The change is in effect at this peer. The members are listed by name.
    Changed {
        /// The members that have the change on disk.
        stored: Vec<String>,
        /// The others. They get it when they are reachable.
        pending: Vec<String>,
    },
    /// This peer knows no such token.
    NotFound,
    /// The request had no effect, for this reason.
    Refused(String),
    /// The names of some tokens.
    Names(Vec<String>),
    /// The tokens that expire, each with that time in Unix milliseconds.
    Expiries(Vec<(TokenHash, u64)>),
}

/// One peer's security settings.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SecurityReport {
    /// `None` without TLS.
    pub tls: Option<TlsReport>,
    /// The listeners that serve clients without credentials, by flag: `listen`, `http`, `resp`.
    pub open_listeners: Vec<String>,
    /// The number of live tokens.
    pub tokens: u32,
    /// The separate certificate of the HTTP and RESP listeners, or an intermediate one that expires earlier.
    // The encoding of this struct is fixed, so the field travels beside it.
    #[serde(skip)]
    pub frontend_certificate: Option<Validity>,
}

/// A peer's TLS settings.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TlsReport {
    /// False if it also accepts plaintext.
    pub is_required: bool,
    /// The peer's certificate, or an intermediate one that expires earlier.
    pub certificate: Validity,
    /// The CA that issued it.
    pub ca: Validity,
}

/// The validity period of a certificate, in Unix seconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Validity {
    /// The start of the period of validity.
    pub not_before: i64,
    /// The end of the period of validity.
    pub not_after: i64,
}

impl AccessRequest {
    /// The action that must be authorized.
    pub fn action(&self) -> Action<'static> {
        match self {
            AccessRequest::Report => Action::Status,
            AccessRequest::List | AccessRequest::Create(_) | AccessRequest::Revoke(_) => Action::Admin,
            AccessRequest::CreateWithSecret(..) | AccessRequest::ListWithSecrets => Action::Admin,
            AccessRequest::CreateExpiring(..) | AccessRequest::ListExpiries => Action::Admin,
        }
    }
}

impl SecurityReport {
    /// The certificates in use, by their label in the metrics: `peer`, `ca` and `frontend`.
    pub(crate) fn certificates(&self) -> impl Iterator<Item = (&'static str, Validity)> {
        let of_peer = self.tls.iter().flat_map(|tls| [("peer", tls.certificate), ("ca", tls.ca)]);
        of_peer.chain(self.frontend_certificate.map(|validity| ("frontend", validity)))
    }
}

impl Validity {
    /// True in the last 30 days, or in the last fifth for a short-lived certificate, which an automated issuer has renewed by then.
    pub fn needs_renewal(self, now: i64) -> bool {
        const NOTICE_SECONDS: i64 = 30 * 86_400;
        self.not_after.saturating_sub(now) < NOTICE_SECONDS.min(self.not_after.saturating_sub(self.not_before) / 5)
    }
}
