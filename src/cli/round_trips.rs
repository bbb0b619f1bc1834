//! The round trips that peers have measured to each other.

use crate::client::{Admin, Client};
use crate::membership::{AdminReply, AdminRequest, RoundTrips};
use std::time::Duration;
use tokio::task::JoinSet;

/// A bulk command starts without the round trip after this long.
const LONGEST_WAIT: Duration = Duration::from_secs(2);

/// One peer's round trips. Empty if it is down.
pub(super) async fn fetch(client: &Client, address: &str) -> RoundTrips {
    let Ok(admin) = Admin::connect_with(address, client.connector()).await else { return RoundTrips::new() };
    match admin.request(AdminRequest::RoundTrips).await {
        Ok(AdminReply::RoundTrips(round_trips)) => round_trips,
        _ => RoundTrips::new(),
    }
}

/// The longest round trip of the first of these peers to report one, in milliseconds; 0 if none does.
pub(super) async fn longest_ms(client: &Client, addresses: &[String]) -> u64 {
    let mut reports = JoinSet::new();
    for address in addresses {
        let client = client.clone();
        let address = address.clone();
        reports.spawn(async move { tokio::time::timeout(LONGEST_WAIT, fetch(&client, &address)).await.unwrap_or_default() });
    }

    while let Some(report) = reports.join_next().await {
        if let Some(longest_ms) = report.unwrap_or_default().into_iter().map(|(_, ms)| ms).max() {
            return longest_ms;
        }
    }
    0
}
