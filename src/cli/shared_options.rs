//! The options that must be equal at all peers, since guarantees depend on them.

use super::Exit;
use super::eviction::serial_eviction;
use super::options::{PeerOptions, format_lease};
use super::size::format_size;
use crate::client::{Admin, Client};
use crate::membership::{AdminReply, AdminRequest, SharedOptions};
use crate::server::SERIAL_MEMORY_OPTION;
use std::collections::BTreeSet;

/// A peer reports this option whenever it opens the serial port.
pub(super) const SERIAL_EVICT_OPTION: &str = "serial-evict";

/// The shared options that apply to a peer. Values that mean the same have the same text.
pub(super) fn of_peer(options: &PeerOptions) -> Result<SharedOptions, Exit> {
    let has_resp = options.resp.is_some();
    let has_serial = options.resp_serial.is_some();
    let eviction = serial_eviction(options)?;
    let values = [
        ("evict", Some(prefixes(&options.evict))),
        ("evict-db", Some(databases(&options.evict_db))),
        ("maxmemory-policy", (!eviction.scopes.is_empty()).then(|| eviction.policy.name().to_string())),
        ("object-lease", options.object_lease.map(format_lease)),
        ("resp-allow", has_resp.then(|| names(&options.resp_allow))),
        ("resp-linearizable", has_resp.then(|| prefixes(&options.resp_linearizable))),
        ("resp-no-scripts", has_resp.then(|| options.resp_no_scripts.unwrap_or_default().to_string())),
        ("s3-upload-lifetime", options.s3_upload_lifetime.map(format_lease)),
        (SERIAL_EVICT_OPTION, has_serial.then(|| databases(&options.serial_evict))),
        (SERIAL_MEMORY_OPTION, has_serial.then(|| format_size(options.serial_memory_bytes()))),
        ("zone-delay", Some(format_lease(options.zone_delay.unwrap_or(0)))),
    ];
    Ok(values.into_iter().filter_map(|(name, value)| Some((name.to_string(), value?))).collect())
}

/// Quoted, since the empty prefix covers all keys.
fn prefixes(list: &Option<Vec<String>>) -> String {
    sorted(list.iter().flatten().map(|prefix| format!("{prefix:?}")))
}

/// `1` and `1:` are both the whole database.
fn databases(list: &Option<Vec<String>>) -> String {
    let label = |text: &String| match text.split_once(':') {
        Some((number, prefix)) if !prefix.is_empty() => format!("{number}:{prefix:?}"),
        _ => text.trim_end_matches(':').to_string(),
    };
    sorted(list.iter().flatten().filter(|text| !text.is_empty()).map(label))
}

fn names(list: &Option<Vec<String>>) -> String {
    sorted(list.iter().flatten().map(|name| name.trim().to_string()).filter(|name| !name.is_empty()))
}

fn sorted(items: impl Iterator<Item = String>) -> String {
    let items = Vec::from_iter(BTreeSet::from_iter(items));
    if items.is_empty() { "unset".into() } else { items.join(",") }
}

/// Empty if the peer is down.
pub(super) async fn fetch(client: &Client, address: &str) -> SharedOptions {
    let Ok(admin) = Admin::connect_with(address, client.connector()).await else { return SharedOptions::new() };
    match admin.request(AdminRequest::Options).await {
        Ok(AdminReply::Options(options)) => options,
        _ => SharedOptions::new(),
    }
}
