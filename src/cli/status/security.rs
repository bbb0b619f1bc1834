//! The part of `henge status` about TLS.

use super::Report;
use crate::auth::{AccessReply, AccessRequest, SecurityReport};
use crate::client::{Admin, Client};
use crate::gateway::health::expiry_text;
use crate::gateway::text::plural;

/// A peer's security settings. `None` if it is down.
pub(super) async fn fetch(client: &Client, address: &str) -> Option<SecurityReport> {
    let admin = Admin::connect_with(address, client.connector()).await.ok()?;
    if let Ok(AccessReply::Report(report)) = admin.access(AccessRequest::Report).await { Some(report) } else { None }
}

/// The peers that reported their settings.
pub(super) fn known(reports: &[Report]) -> impl Iterator<Item = (&str, &SecurityReport)> {
    reports.iter().filter_map(|report| Some((report.name.as_str(), report.security.as_ref()?)))
}

/// How many peers use TLS, and which certificate expires first. `None` if there is none. `now` is in Unix seconds.
pub(super) fn summary(reports: &[Report], now: i64) -> Option<String> {
    let certificates = known(reports).flat_map(|(name, security)| {
        security.certificates().filter(|(label, _)| *label != "ca").map(move |(_, validity)| (name, validity))
    });
    let (name, first) = certificates.min_by_key(|(_, validity)| validity.not_after)?;

    let with_tls = || known(reports).filter_map(|(_, security)| security.tls);
    let required = with_tls().filter(|tls| tls.is_required).count();
    let mut usage = format!("required at {required} of {}", plural(reports.len(), "peer"));
    let optional = with_tls().count() - required;
    if optional > 0 {
        usage += &format!(", optional at {optional}");
    }

    let frontends = known(reports).filter(|(_, security)| security.frontend_certificate.is_some()).count();
    if frontends > 0 {
        usage += &format!(", with a frontend certificate at {frontends}");
    }
    Some(format!("TLS: {usage}; the first certificate {} ({name})", expiry_text(first, now)))
}
