//! Fetches the warnings of a member's frontends.

use crate::client::{Admin, Client};
use crate::membership::{AdminReply, AdminRequest, PROTOCOL_WARNINGS};

/// Empty if the peer is down, or too old to report any.
pub(super) async fn fetch(client: &Client, address: &str) -> Vec<String> {
    if let Ok(admin) = Admin::connect_with(address, client.connector()).await
        && admin.protocol() >= PROTOCOL_WARNINGS
        && let Ok(AdminReply::Warnings(warnings)) = admin.request(AdminRequest::Warnings).await
    {
        return warnings;
    }
    Vec::new()
}
