//! The sender of a request, and the one authorization check that all frontends share.

use super::Failures;
use crate::auth::{Action, Grant, Rights};
use crate::limits::REVOKED_CLOSE_MS;
use crate::message::reserved_channels::{EVENT_CHANNEL_PREFIX, KEY_CHANNEL_PREFIX};
use crate::message::{Failure, Reply, Request, Status, TransactionRequest, key_name};
use crate::ring::Change;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use twox_hash::XxHash3_64;

/// An authenticated identity. All connections that use one token share it.
#[derive(Clone, Debug)]
pub(crate) struct Principal(Arc<Identity>);

/// The name and rights that the clones of a [`Principal`] share.
#[derive(Debug)]
pub(crate) struct Identity {
    name: String,
    authority: Authority,
    is_revoked: AtomicBool,
    revocation: Notify,
    failures: Arc<Failures>,
}

#[derive(PartialEq, Debug)]
pub(super) enum Authority {
    /// Everything, including the cluster's signing key.
    Peer,
    Granted(Grant),
    /// Only the status.
    Guest,
    /// Nothing.
    Anonymous,
}

impl Principal {
    pub(super) fn new(name: &str, authority: Authority, failures: Arc<Failures>) -> Principal {
        let name = name.to_string();
        let is_revoked = AtomicBool::new(false);
        Principal(Arc::new(Identity { name, authority, is_revoked, revocation: Notify::new(), failures }))
    }

    pub(crate) fn identity(&self) -> Arc<Identity> {
        self.0.clone()
    }

    /// The token's name. The others are in parentheses, which no token's name has.
    pub(crate) fn name(&self) -> &str {
        self.0.name()
    }

    /// Like `name`, for an operator who looks for a client. One that needs no token has a peer's rights, but is no peer.
    #[inline]
    pub(crate) fn token_name(&self) -> &str {
        if matches!(self.0.authority, Authority::Peer) { "(no token)" } else { self.name() }
    }

    /// Fails with [`Failure::is_permission_denied`] unless the action is allowed.
    #[inline]
    pub(crate) fn authorize(&self, action: Action<'_>) -> Result<(), Failure> {
        self.0.authorize(action)
    }

    /// Authorizes a plain request, and charges the indexes that it may cause to this token.
    #[inline]
    pub(crate) fn authorize_request(&self, request: &mut Request) -> Result<(), Failure> {
        if let Request::Query(query) = request {
            query.search.token = XxHash3_64::oneshot(self.name().as_bytes());
        }
        self.authorize(Action::of_plain_request(request))
    }

    /// Authorizes every step of a transaction.
    pub(crate) fn authorize_transaction(&self, transaction: &TransactionRequest) -> Result<(), Failure> {
        transaction.steps.iter().try_for_each(|step| match step.probed_bucket() {
            // A token must be able to tell whether its own keys are S3's, in order to spare them.
            Some(bucket) if self.may(Action::Locate(format!("{bucket}/").as_bytes())) => Ok(()),
            _ if step.writes_record() => Ok(()),
            _ => self.authorize(Action::of_step(step)),
        })
    }

    /// Like `authorize`, to decide what a reply shows.
    #[inline]
    pub(crate) fn may(&self, action: Action<'_>) -> bool {
        self.0.may(action)
    }

    /// The rights of its token. `None` if it has none, as where no token is required.
    pub(crate) fn grant(&self) -> Option<&Grant> {
        if let Authority::Granted(grant) = &self.0.authority { Some(grant) } else { None }
    }

    /// True if it may write at least some keys with this prefix.
    pub(crate) fn may_write_under(&self, prefix: &[u8]) -> bool {
        let is_read_only = matches!(&self.0.authority, Authority::Granted(grant) if grant.rights < Rights::Write);
        !is_read_only && self.may(Action::Locate(prefix))
    }

    /// The prefixes of the channels of which it may hear any message. None starts with another.
    pub(crate) fn channel_prefixes(&self) -> Vec<&[u8]> {
        match &self.0.authority {
            _ if self.may(Action::Subscribe(b"")) => vec![b""],
            Authority::Granted(grant) => {
                let mut prefixes: Vec<&[u8]> = grant.prefixes.iter().map(|prefix| key_name(prefix)).collect();
                prefixes.extend([KEY_CHANNEL_PREFIX, EVENT_CHANNEL_PREFIX].map(str::as_bytes));
                prefixes.sort_unstable();
                prefixes.dedup_by(|longer, shorter| longer.starts_with(shorter));
                prefixes
            }
            Authority::Peer | Authority::Guest | Authority::Anonymous => Vec::new(),
        }
    }

    /// Removes from a reply what this principal must not see.
    #[inline]
    pub(crate) fn redact(&self, reply: &mut Reply) {
        match reply {
            Reply::Description(description) if !self.may(Action::Peer) => {
                for Change::Formed { secret, .. } in &mut description.changes {
                    *secret = [0; 16];
                }
            }
            Reply::Status(status) => self.redact_status(status),
            _ => {}
        }
    }

    /// False for a token that is limited to some keys, since an alarm may name any.
    pub(crate) fn may_see_alarms(&self) -> bool {
        self.may(Action::Unlimited(Rights::Read))
    }

    pub(crate) fn redact_status(&self, status: &mut Status) {
        if !self.may_see_alarms() {
            status.member.alarms.fill("details hidden; use a token without prefixes".to_string());
            status.member.indexes.clear();
        }
    }

    pub(crate) fn is_revoked(&self) -> bool {
        self.0.is_revoked()
    }

    /// Completes when the token is revoked, with the failure for work in progress.
    pub(crate) async fn revoked(&self) -> Failure {
        // Created first, so that a revocation after the check wakes it.
        let revocation = self.0.revocation.notified();
        if !self.is_revoked() {
            revocation.await;
        }
        self.0.deny(Action::Status)
    }

    /// Completes when a connection with this principal must close.
    pub(crate) async fn expelled(self) {
        self.revoked().await;
        tokio::time::sleep(Duration::from_millis(REVOKED_CLOSE_MS)).await;
    }

    pub(super) fn revoke(&self) {
        self.0.is_revoked.store(true, Ordering::SeqCst);
        self.0.revocation.notify_waiters();
    }

    pub(super) fn is(&self, name: &str, authority: &Authority) -> bool {
        self.0.name == name && self.0.authority == *authority
    }
}

impl Identity {
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    #[inline]
    pub(crate) fn authorize(&self, action: Action<'_>) -> Result<(), Failure> {
        if self.may(action) { Ok(()) } else { Err(self.deny(action)) }
    }

    #[inline]
    pub(crate) fn may(&self, action: Action<'_>) -> bool {
        match &self.authority {
            Authority::Peer => true,
            Authority::Granted(grant) => !self.is_revoked() && grant.allows(action),
            Authority::Guest => !self.is_revoked() && action == Action::Status,
            Authority::Anonymous => false,
        }
    }

    fn is_revoked(&self) -> bool {
        self.is_revoked.load(Ordering::SeqCst)
    }

    #[cold]
    fn deny(&self, action: Action<'_>) -> Failure {
        let Identity { name, authority, failures, .. } = self;
        failures.authorization.fetch_add(1, Ordering::Relaxed);
        Failure::permission_denied(match authority {
            Authority::Granted(_) if self.is_revoked() => format!("token {name} has been revoked, or has expired"),
            Authority::Granted(grant) => format!("token {name} has {grant} and may not {action}"),
            Authority::Anonymous => format!("a request without credentials may not {action}"),
            _ if action == Action::Peer => format!("a token may not {action}"),
            _ => "this peer was in no cluster when you connected, so it could not verify your token; form or join one".to_string(),
        })
    }
}

#[cfg(test)]
impl Principal {
    pub(crate) fn unrestricted() -> Principal {
        Principal::new("(test)", Authority::Peer, Arc::default())
    }
}
