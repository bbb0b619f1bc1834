//! Serves `henge token` and the security part of `henge status`.

use super::Principal;
use crate::auth::{AccessReply, AccessRequest};
use crate::limits::TOKEN_CHANGE_DEADLINE_MS;
use crate::server::driver::SharedDriver;
use crate::server::names::DisplayNames;
use crate::server::run::wait_until;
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

    match (request, refusal) {
        (AccessRequest::Report, _) => return Some(AccessReply::Report(driver.access.report())),
        (_, Some(reason)) => return Some(AccessReply::Refused(reason)),
        (AccessRequest::List, _) => return Some(AccessReply::Tokens(driver.tokens.table().records().cloned().collect())),
        (AccessRequest::ListWithSecrets, _) => {
            let tokens = driver.tokens.table().with_secrets().filter(|(_, secret)| secret.is_some());
            return Some(AccessReply::Names(tokens.map(|(record, _)| record.name.clone()).collect()));
        }
        (ref request @ (AccessRequest::Create(ref record) | AccessRequest::CreateWithSecret(ref record, _)), _) => {
            let secret = if let AccessRequest::CreateWithSecret(_, secret) = request { Some(*secret) } else { None };
            if let Err(error) = driver.tokens.update(|table, actor| table.create_with_secret(actor, record.clone(), secret)) {
                return Some(AccessReply::Refused(error.to_string()));
            }
            tracing::info!(token = %record.name, grant = %record.grant, s3 = secret.is_some(), %by, %address, "token created");
        }
        (AccessRequest::Revoke(name), _) => {
            if !driver.tokens.update(|table, _| table.revoke(&name)) {
                return Some(AccessReply::NotFound);
            }
            tracing::info!(token = %name, %by, %address, "token revoked");
        }
    }

    driver.broadcast_tokens();
    None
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
