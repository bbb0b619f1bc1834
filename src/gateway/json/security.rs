//! A peer's security settings as JSON.

use crate::auth::SecurityReport;
use serde_json::json;

/// The `security` member of a status. Times are Unix seconds.
pub(crate) fn security_json(report: &SecurityReport) -> serde_json::Value {
    let tls = report.tls.map(|tls| json!({ "required": tls.is_required, "certificate": tls.certificate, "ca": tls.ca }));
    json!({
        "tls": tls, "open_listeners": report.open_listeners, "tokens": report.tokens,
        "frontend_certificate": report.frontend_certificate,
    })
}
