//! The numbers of serial keys, for `henge status` and for a read that has found nothing among the sharded keys.

use crate::cli::layout::plural;
use crate::cli::output::bytes_text;
use crate::client::{Admin, Client};
use crate::message::DatabaseId;
use crate::message::browse::{BrowseReply, BrowseRequest, DatabaseSummary};
use futures_util::future::select_ok;
use serde::Serialize;

/// One peer's counts, in the form of `henge status --json`.
#[derive(Serialize)]
pub(in crate::cli) struct SerialCounts {
    pub keys: u64,
    memory_bytes: u64,
    databases: Vec<DatabaseSummary>,
}

impl SerialCounts {
    /// `None` if the peer is down, too old, or has no serial port.
    pub async fn fetch(client: &Client, address: &str) -> Option<SerialCounts> {
        SerialCounts::ask(&Admin::connect_with(address, client.connector()).await.ok()?).await
    }

    async fn ask(admin: &Admin) -> Option<SerialCounts> {
        let Ok(Ok(BrowseReply::Databases(databases))) = admin.browse(&BrowseRequest::Databases).await else { return None };
        let sum = |field: fn(&DatabaseSummary) -> u64| databases.iter().map(field).fold(0, u64::saturating_add);
        let keys = sum(|database| database.keys);
        let memory_bytes = sum(|database| database.memory_bytes);
        Some(SerialCounts { keys, memory_bytes, databases })
    }

    /// The line of `henge status`, unless there are no keys.
    pub fn summary(&self) -> Option<String> {
        if self.keys == 0 {
            return None;
        }
        let databases = Vec::from_iter(self.databases.iter().map(|it| format!("{} in database {}", it.keys, it.db))).join(", ");
        Some(format!("Serial keys: {} ({}): {databases}; see `henge scan --serial`", self.keys, bytes_text(self.memory_bytes)))
    }
}

/// Advises `henge COMMAND --serial` if there are serial keys. It names the database that the user asked for, if that has any.
pub(in crate::cli) async fn hint(client: &Client, command: &str, asked: DatabaseId) -> Option<String> {
    // Only the quickest peer is asked, so that a frozen one does not delay every read of a missing key.
    let addresses = client.seed_addresses();
    let connections = Vec::from_iter(addresses.iter().map(|address| Box::pin(Admin::connect_with(address, client.connector()))));
    let (admin, _) = select_ok(connections).await.ok()?;

    let counts = SerialCounts::ask(&admin).await?;
    let database = counts.databases.iter().max_by_key(|it| (usize::from(it.db) == asked.index(), it.keys))?.db;
    let option = if database == 0 { String::new() } else { format!(" --db {database}") };
    Some(format!("the serial databases have {} of their own: try `henge {command} --serial{option}`", plural(counts.keys, "key")))
}
