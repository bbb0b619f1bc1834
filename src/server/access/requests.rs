//! Serves `henge token` and the security part of `henge status`.

use super::Principal;
use crate::auth::{AccessReply, AccessRequest, CreateError, Extras, TokenRecord};
use crate::limits::TOKEN_CHANGE_DEADLINE_MS;
use crate::server::driver::{Driver, SharedDriver};
use crate::server::names::DisplayNames;
use crate::server::run::wait_until;
use crate::system::wall_ms;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Answers the request of the client at `address`.
pub(in crate::server) async fn serve_access_request(
    driver: &SharedDriver,
    principal: &Principal,
    address: &str,
    request: AccessRequest,
) -> AccessReply {
    // Without links, the table may be outdated, and a change would reach no other member.
    if !matches!(request, AccessRequest::Report) {
        wait_until(|| !driver.borrow().is_starting()).await;
    }

    match apply(driver, principal, address, request) {
        Some(reply) => reply,
        None => await_members(driver).await,
    }
}

/// `None` if the table has changed.
fn apply(driver: &SharedDriver, principal: &Principal, address: &str, request: AccessRequest) -> Option<AccessReply> {
    let mut driver = driver.borrow_mut();
    let by = principal.name();
    if let Err(failure) = driver.authorize_management(principal, address, request.action()) {
        return Some(AccessReply::Refused(failure.message));
    }

    let refusal = match driver.check_admission() {
        Ok(()) if driver.peer.topology().is_none() => Some("this peer belongs to no cluster yet; form or join one first".into()),
        admission => admission.err().map(|failure| failure.message),
    };

    let tokens = driver.tokens.table();
    let created = match (request, refusal) {
        (AccessRequest::Report, _) => return Some(AccessReply::Report(driver.access.report())),
        (_, Some(reason)) => return Some(AccessReply::Refused(reason)),
        (AccessRequest::List, _) => return Some(AccessReply::Tokens(tokens.records().cloned().collect())),
        (AccessRequest::ListWithSecrets, _) => {
            let with_secret = tokens.with_extras().filter(|(_, extras)| extras.s3_secret.is_some());
            return Some(AccessReply::Names(with_secret.map(|(record, _)| record.name.clone()).collect()));
        }
        (AccessRequest::ListExpiries, _) => {
            let expiries = tokens.with_extras().filter_map(|(record, extras)| Some((record.hash, extras.expires_ms?)));
            return Some(AccessReply::Expiries(expiries.collect()));
        }
        (AccessRequest::Create(record), _) => Some((record, Extras::default())),
        (AccessRequest::CreateWithSecret(record, secret), _) => {
            Some((record, Extras { s3_secret: Some(secret), expires_ms: None }))
        }
        (AccessRequest::CreateExpiring(record, s3_secret, expires_ms), _) => {
            Some((record, Extras { s3_secret, expires_ms: Some(expires_ms) }))
        }
        (AccessRequest::Revoke(name), _) => {
            if !driver.tokens.update(|table, _| table.revoke(&name)) {
                return Some(AccessReply::NotFound);
            }
            tracing::info!(token = %name, %by, %address, "token revoked");
            None
        }
    };

    if let Some((record, extras)) = created {
        if let Err(error) = create(&mut driver, record.clone(), extras) {
            return Some(AccessReply::Refused(error.to_string()));
        }
        let s3 = extras.s3_secret.is_some();
        tracing::info!(token = %record.name, grant = %record.grant, s3, expires_ms = extras.expires_ms, %by, %address, "token created");
    }

    driver.broadcast_tokens();
    None
}

fn create(driver: &mut Driver, record: TokenRecord, extras: Extras) -> Result<(), CreateError> {
    // The table reaches members that this peer has no link to, and one that is too old would accept the token forever. Other
    // changes mean the same to every release, and the operator may need them to finish the upgrade.
    if extras.expires_ms.is_some()
        && let Some(reason) = driver.peer.awaited_upgrade()
    {
        return Err(CreateError::AwaitsUpgrade { reason });
    }
    if extras.has_expired(wall_ms()) {
        return Err(CreateError::AlreadyExpired);
    }
    driver.tokens.update(|table, actor| table.create_with_extras(actor, record, extras))
}

/// Waits until every linked member has stored the current table or a later one, up to a deadline.
async fn await_members(driver: &SharedDriver) -> AccessReply {
    let deadline = Instant::now() + Duration::from_millis(TOKEN_CHANGE_DEADLINE_MS);
    let mut progress = driver.borrow().tokens.watch();
    // Each table that this peer has from now on includes the change.
    let mut digests = BTreeSet::new();
    let mut confirmed = BTreeSet::new();

    loop {
        digests.insert(driver.borrow().tokens.digest());
        let reports = driver.borrow().stored_token_digests();
        confirmed.extend(reports.iter().filter(|(_, digest)| digests.contains(digest)).map(|(member, _)| *member));
        let is_complete = reports.iter().all(|(member, _)| confirmed.contains(member));
        if is_complete || !matches!(timeout_at(deadline, progress.changed()).await, Ok(Ok(()))) {
            break;
        }
    }

    let driver = driver.borrow();
    let names = DisplayNames::new(driver.peer.members());
    let members = driver.peer.topology().into_iter().flat_map(|topology| topology.config().participants());
    let (stored, pending): (Vec<_>, Vec<_>) = members.partition(|member| confirmed.contains(member));
    let [stored, pending] = [stored, pending].map(|members| members.into_iter().map(|member| names.name_of(member)).collect());
    AccessReply::Changed { stored, pending }
}
