//! Authentication of connections, for all listeners. It yields a [`Principal`], which then authorizes each request.

mod principal;
mod renewal;
mod replica;
mod requests;
mod s3_credentials;

pub(crate) use principal::{Identity, Principal};
pub(super) use renewal::RenewalWatch;
pub(super) use replica::{TokenReplica, expire_tokens, store_tokens};
pub(super) use requests::serve_access_request;
pub(crate) use s3_credentials::S3Credentials;

use super::Config;
use crate::auth::{Grant, Rights, S3Secret, SecurityReport, Token, TokenHash, TokenTable};
use crate::transport::{FrontendCertificate, FrontendTls, ServerTls};
use crate::wire::{Refused, Secret};
use principal::Authority;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The option that sets the address of the native listener.
pub(super) const NATIVE_FLAG: &str = "listen";

/// Why a client is not authenticated.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AuthenticationError {
    #[error("no token was sent")]
    NoToken,
    #[error("the token has expired, is unknown or has been revoked; see `henge token list`")]
    UnknownToken,
}

/// A peer's security settings and the principals of its tokens.
#[derive(Debug)]
pub(crate) struct Access {
    pub(crate) tls: Option<ServerTls>,
    frontend_tls: Option<FrontendTls>,
    /// Whether the HTTP and RESP listeners refuse plaintext.
    pub(crate) frontends_require_tls: bool,
    /// The hosts that this peer advertises or serves HTTP at. The HTTP frontend always accepts them.
    pub(crate) own_hosts: Vec<String>,
    /// The cluster secret, if any, and then the one that it replaces.
    pub(super) secrets: Vec<Secret>,
    /// Whether frontends need a token even without `--client-token-file`.
    requires_token: bool,
    client_token: Option<Token>,
    s3_credentials: Option<S3Credentials>,
    /// The principals that exist without a token. `guest` is an unverifiable token at a peer that is in no cluster.
    peer: Principal,
    secret_holder: Principal,
    client_token_holder: Principal,
    s3_key_holder: Principal,
    guest: Principal,
    tokens: Mutex<HashMap<TokenHash, Principal>>,
    /// By the name of their token. Both sides of a network partition may have created one.
    s3_secrets: Mutex<HashMap<String, Vec<(S3Secret, Principal)>>>,
    open_listeners: Mutex<Vec<String>>,
    pub(super) failures: Arc<Failures>,
}

/// Refusals since startup.
#[derive(Default, Debug)]
pub(super) struct Failures {
    /// Wrong tokens, secrets and certificates.
    pub(super) authentication: AtomicU64,
    /// Requests beyond the sender's rights.
    pub(super) authorization: AtomicU64,
}

/// The credentials of a native connection.
#[derive(Clone, Copy, Default)]
pub(super) struct Evidence<'a> {
    pub(super) has_certificate: bool,
    pub(super) has_secret: bool,
    pub(super) token: Option<&'a Token>,
}

impl Access {
    pub(super) fn new(config: &Config, own_hosts: Vec<String>) -> Access {
        let failures = Arc::<Failures>::default();
        let principal = |name, authority| Principal::new(name, authority, failures.clone());
        Access {
            tls: config.tls.clone(),
            frontend_tls: config.frontend_tls.clone(),
            frontends_require_tls: config.frontends_require_tls(),
            own_hosts,
            secrets: config.secret.iter().flat_map(|secret| std::iter::once(secret).chain(&config.old_secret)).cloned().collect(),
            requires_token: config.requires_token(),
            client_token: config.client_token.clone(),
            s3_credentials: config.s3_credentials.clone(),
            peer: principal("(peer)", Authority::Peer),
            secret_holder: principal("(cluster secret)", Authority::Granted(Grant::of(Rights::Admin))),
            client_token_holder: principal("(client token file)", Authority::Granted(Grant::of(Rights::Write))),
            s3_key_holder: principal("(S3 access key)", Authority::Granted(Grant::of(Rights::Write))),
            guest: principal("(unverified)", Authority::Guest),
            tokens: Mutex::default(),
            s3_secrets: Mutex::default(),
            open_listeners: Mutex::default(),
            failures,
        }
    }

    /// The certificate of the HTTP and RESP listeners. `None` if they have no TLS.
    pub(crate) fn frontend_certificate(&self) -> Option<FrontendCertificate> {
        self.frontend_tls.as_ref().map(FrontendTls::certificate).or_else(|| self.tls.as_ref().map(ServerTls::frontend_certificate))
    }

    /// True if the native listener refuses plaintext.
    pub(super) fn requires_tls(&self) -> bool {
        self.tls.as_ref().is_some_and(ServerTls::is_required)
    }

    /// True if a frontend with this token of its own refuses anonymous clients.
    pub(crate) fn requires_token(&self, own: Option<&Token>) -> bool {
        self.requires_token || own.is_some()
    }

    /// Has all rights. It stands for peers, for the server's own tasks, and for clients of a listener that needs no credentials.
    pub(crate) fn unrestricted(&self) -> &Principal {
        &self.peer
    }

    /// Authenticates the token of a frontend's client. `own` is that frontend's token.
    pub(crate) fn authenticate(&self, presented: &[u8], own: Option<&Token>) -> Result<Principal, AuthenticationError> {
        match self.look_up(presented, own) {
            Some(principal) => Ok(principal),
            // Some clients always send a password. A revoked token must not pass as one, and so gain all rights.
            None if !self.requires_token(own) && !Token::is_generated(presented) => Ok(self.peer.clone()),
            None => {
                self.count_failed_authentication();
                Err(AuthenticationError::UnknownToken)
            }
        }
    }

    /// The secrets with which an S3 client may sign as this access key, each with its principal.
    pub(crate) fn s3_secrets(&self, access_key: &str) -> Vec<(String, Principal)> {
        let of_tokens = lock(&self.s3_secrets).get(access_key).cloned().unwrap_or_default();
        let mut secrets: Vec<_> = of_tokens.into_iter().map(|(secret, principal)| (secret.expose(), principal)).collect();

        if let Some(fixed) = self.s3_credentials.as_ref().filter(|fixed| fixed.access_key == access_key) {
            secrets.push((fixed.secret_key.clone(), self.s3_key_holder.clone()));
        }
        secrets
    }

    /// The principal of an S3 request without credentials: it may read the keys with this prefix, or nothing.
    pub(crate) fn anonymous(&self, readable: Option<bytes::Bytes>) -> Principal {
        let granted = |prefix| Authority::Granted(Grant { rights: Rights::Read, prefixes: vec![prefix] });
        Principal::new("(anonymous)", readable.map_or(Authority::Anonymous, granted), self.failures.clone())
    }

    /// Authenticates a native connection. A peer needs every credential that is configured, and a token overrides them all.
    pub(super) fn admit(&self, evidence: Evidence<'_>) -> Result<Principal, Refused> {
        let Evidence { has_certificate, has_secret, token } = evidence;
        if let Some(token) = token {
            // `henge cluster join` must inspect a new peer, which has no data and cannot know the tokens yet.
            let guest = || (!self.guest.is_revoked()).then(|| self.guest.clone());
            return self
                .look_up(token.expose(), self.client_token.as_ref())
                .or_else(guest)
                .ok_or_else(|| Refused::credentials(AuthenticationError::UnknownToken.to_string()));
        }

        match (has_certificate || !self.requires_tls(), has_secret, self.secrets.is_empty()) {
            (true, true, _) | (true, _, true) => Ok(self.peer.clone()),
            (false, true, _) => Ok(self.secret_holder.clone()),
            (_, false, false) => Err(Refused::secret_missing(true)),
            (false, false, true) => Err(Refused::credentials("this peer needs a token and you gave none; give a --token-file")),
        }
    }

    pub(crate) fn count_failed_authentication(&self) {
        self.failures.authentication.fetch_add(1, Ordering::Relaxed);
    }

    /// Records a listener, and warns if it lacks encryption or authentication. `flag` is its option of `henge serve`.
    pub(crate) fn declare_listener(&self, flag: &str, address: &str, is_authenticated: bool) {
        let is_encrypted = if flag == NATIVE_FLAG { self.requires_tls() } else { self.frontends_require_tls };
        let lacks = match (is_encrypted, is_authenticated) {
            (true, true) => return,
            (true, false) => "serves clients without credentials",
            (false, true) => "accepts unencrypted connections",
            (false, false) => "accepts unencrypted connections and serves clients without credentials",
        };
        tracing::warn!(%address, "the --{flag} listener is unprotected: it {lacks}; see docs/operate/security.md");
        lock(&self.open_listeners).extend((!is_authenticated).then(|| flag.to_string()));
    }

    pub(crate) fn report(&self) -> SecurityReport {
        let open_listeners = lock(&self.open_listeners).clone();
        let tokens = lock(&self.tokens).len() as u32;
        let frontend_certificate = self.frontend_tls.as_ref().map(|tls| tls.certificate().validity);
        SecurityReport { tls: self.tls.as_ref().map(ServerTls::report), open_listeners, tokens, frontend_certificate }
    }

    /// Ends the admission of guests, once this peer is in a cluster.
    pub(super) fn dismiss_guests(&self) {
        self.guest.revoke();
    }

    /// Makes exactly the tokens of `table` valid that have not expired, also on open connections.
    fn install(&self, table: &TokenTable, wall_ms: u64) {
        let mut tokens = lock(&self.tokens);
        let mut previous = std::mem::take(&mut *tokens);
        let mut s3_secrets: HashMap<String, Vec<_>> = HashMap::new();

        for (record, extras) in table.with_extras().filter(|(_, extras)| !extras.has_expired(wall_ms)) {
            let authority = Authority::Granted(record.grant.clone());
            let principal = tokens.entry(record.hash).or_insert_with(|| match previous.get(&record.hash) {
                Some(known) if known.is(&record.name, &authority) => previous.remove(&record.hash).expect("it was just found"),
                _ => Principal::new(&record.name, authority, self.failures.clone()),
            });
            if let Some(secret) = extras.s3_secret {
                s3_secrets.entry(record.name.clone()).or_default().push((secret, principal.clone()));
            }
        }

        *lock(&self.s3_secrets) = s3_secrets;
        for principal in previous.values() {
            principal.revoke();
        }
    }

    fn look_up(&self, presented: &[u8], client_token: Option<&Token>) -> Option<Principal> {
        let created = lock(&self.tokens).get(&TokenHash::of(presented)).cloned();
        created.or_else(|| client_token.filter(|token| token.matches(presented)).map(|_| self.client_token_holder.clone()))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
