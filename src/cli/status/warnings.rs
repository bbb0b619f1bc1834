//! Fetches the warnings of a member's frontends.

use crate::client::{Admin, Client};
use crate::membership::{AdminReply, AdminRequest};

/// Empty if the peer is down.
pub(super) async fn fetch(client: &Client, address: &str) -> Vec<String> {
    if let Ok(admin) = Admin::connect_with(address, client.connector()).await
        && let Ok(AdminReply::Warnings(warnings)) = admin.request(AdminRequest::Warnings).await
    {
        return warnings;
    }
    Vec::new()
}
