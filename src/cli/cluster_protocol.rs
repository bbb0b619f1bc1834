//! Finds out which kinds of data a cluster can hold.

use super::GlobalArgs;
use crate::client::Admin;
use crate::membership::{AdminReply, AdminRequest};
use crate::message::PROTOCOL_ATTRIBUTES;

/// The protocol that the cluster requires of its members, or an upper bound if it predates S3. `None` if no peer reports it.
pub(super) async fn cluster_protocol(global: &GlobalArgs) -> Option<u16> {
    let admin = Admin::connect_to_any(&global.peer, &global.connector().ok()?).await.ok()?;
    if admin.protocol() < PROTOCOL_ATTRIBUTES {
        return Some(admin.protocol());
    }

    let AdminReply::Report(report) = admin.request(AdminRequest::Inspect).await.ok()? else { return None };
    Some(report.ring?.config.protocol)
}
