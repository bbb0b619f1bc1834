//! What `henge up` prints once the cluster is ready.

use super::{Args, PeerProcess, PeerSpec, s3};
use crate::cli::cluster::survey::inspect;
use crate::cli::layout::plural;
use crate::cli::layout::quoted;
use crate::cli::options::format_sync;
use crate::cli::{Exit, output};
use crate::client::Connector;
use crate::message::Status;
use comfy_table::Table;
use comfy_table::presets::UTF8_FULL_CONDENSED;
use std::collections::BTreeSet;

/// A running member.
pub(super) struct Row<'a> {
    spec: &'a PeerSpec,
    status: &'a Status,
    /// The member's zone, which `henge cluster set` may have changed. `None` if the first peer has just stopped.
    zone: Option<String>,
}

pub(super) async fn rows<'a>(peers: &'a [PeerProcess], statuses: &'a [Status], connector: &Connector) -> Vec<Row<'a>> {
    let Some(first) = statuses.first() else { return Vec::new() };
    let members = inspect(&first.member.address, connector).await.map(|report| report.members).unwrap_or_default();
    let row = |PeerProcess { spec, .. }: &'a PeerProcess| {
        let status = statuses.iter().find(|status| status.member.address == spec.address)?;
        let known = members.iter().find(|known| known.member.member == status.member.member);
        Some(Row { spec, status, zone: known.map(|known| known.member.zone.clone()) })
    };
    peers.iter().filter_map(row).collect()
}

fn zone_count(rows: &[Row]) -> usize {
    rows.iter().map(|row| &row.zone).collect::<BTreeSet<_>>().len()
}

/// Warns of a `--zone-delay` that has no link to delay.
pub(super) fn check_delay(args: &Args, rows: &[Row]) {
    if args.zone_delay.is_some_and(|ms| ms > 0) && zone_count(rows) == 1 {
        output::eprint_line("warning: --zone-delay has no effect, because all peers are in one zone; see --zones");
    }
}

/// A column's heading and cell renderer.
type Column = (&'static str, fn(&Row) -> String);

const IDENTITY_COLUMNS: &[Column] =
    &[("peer", |row| row.status.member.name.clone()), ("address", |row| row.status.member.address.clone())];

/// With zones, it matters which peer a client connects to.
const ZONE_COLUMNS: &[Column] = &[
    ("zone", |row| row.zone.clone().unwrap_or_default()),
    ("http", |row| port_of(&row.spec.http).to_string()),
    ("redis serial", |row| row.spec.serial.as_deref().map_or("-", port_of).to_string()),
    ("redis sharded", |row| port_of(&row.spec.resp).to_string()),
    ("s3", |row| row.spec.s3.as_deref().map_or("-", port_of).to_string()),
];

const INCARNATION_COLUMNS: &[Column] = &[
    ("member", |row| row.status.member.member.to_string().chars().take(8).collect()),
    ("generation", |row| row.status.member.generation.0.to_string()),
];

const STATE_COLUMNS: &[Column] = &[
    ("partitions", |row| row.status.member.partitions.to_string()),
    ("keys", |row| row.status.member.keys.to_string()),
    ("links", |row| format!("{}/{}", links_up(row.status), row.status.links.len())),
    ("sync", |row| format_sync(row.status.member.sync)),
];

fn port_of(address: &str) -> &str {
    address.rsplit(':').next().unwrap_or(address)
}

fn links_up(status: &Status) -> usize {
    status.links.iter().filter(|link| link.up).count()
}

pub(super) fn show(args: &Args, rows: &[Row], is_new: bool, has_s3: bool) -> Result<(), Exit> {
    let zones = zone_count(rows);
    let columns = [IDENTITY_COLUMNS, if zones > 1 { ZONE_COLUMNS } else { INCARNATION_COLUMNS }, STATE_COLUMNS].concat();
    let mut table = Table::new();
    table.load_style(UTF8_FULL_CONDENSED).set_header(columns.iter().map(|(heading, _)| *heading));
    for row in rows {
        table.add_row(columns.iter().map(|(_, cell)| cell(row)));
    }
    output::print_line(table)?;

    let state = if is_new { "formed" } else { "back" };
    let size = plural(rows.len(), "peer") + &if zones > 1 { format!(" in {zones} zones") } else { String::new() };
    output::print_line(format!("The cluster is {state}: {size}, data in {}.", args.dir.display()))?;
    if zones > 1
        && let Some(ms @ 1..) = args.zone_delay
    {
        output::print_line(format!("Messages between zones are delayed by {ms} ms each way. Clients are not delayed."))?;
    }

    // The first peer may have left.
    let port = rows.first().and_then(|row| port_of(&row.spec.address).parse().ok()).unwrap_or(args.base_port + 1);
    let peer = if port == 7401 { String::new() } else { format!(" --peer 127.0.0.1:{port}") };
    if let Some(row) = rows.first() {
        let scheme = if args.security().is_some() { "https" } else { "http" };
        output::print_line(format!("The console is at {scheme}://{}/", row.spec.http))?;
    }
    show_redis_ports(args, rows)?;
    output::print_line("\nTry, in another terminal:")?;

    let mut redis = "redis-cli".to_string();
    let mut curl = "curl http".to_string();
    if let Some(files) = args.security() {
        let [ca, token] =
            [files.ca, files.admin_token].map(|path| quoted(&std::path::absolute(&path).unwrap_or(path).display().to_string()));
        output::print_line(format!("  export HENGE_TLS_CA={ca} HENGE_TOKEN_FILE={token}"))?;
        redis = r#"REDISCLI_AUTH=$(cat "$HENGE_TOKEN_FILE") redis-cli --tls --cacert "$HENGE_TLS_CA""#.into();
        curl = r#"curl --cacert "$HENGE_TLS_CA" --oauth2-bearer "$(cat "$HENGE_TOKEN_FILE")" https"#.into();
    }

    for line in ["put ada '{\"name\": \"Ada\", \"born\": 1815}'", "query ada.name", "status"] {
        output::print_line(format!("  henge{peer} {line}"))?;
    }
    if let Some(address) = rows.iter().find_map(|row| row.spec.serial.as_deref()) {
        output::print_line(format!("  {redis} -p {} lpush jobs first", port_of(address)))?;
    }
    output::print_line(format!("  {redis} -p {} get ada", port + 200))?;
    output::print_line(format!("  {curl}://127.0.0.1:{}/doc/ada/name", port + 100))?;
    if has_s3 {
        let path = s3::path(&args.dir);
        let path = quoted(&std::path::absolute(&path).unwrap_or(path).display().to_string());
        output::print_line(format!("  set -a; . {path}; set +a; aws s3 mb s3://files"))?;
    }
    output::print_line("\nCtrl-C stops all peers; the same command starts them again with their data.")
}

/// Says which Redis port is for what. The serial port comes first, since most applications need commands that only it has.
fn show_redis_ports(args: &Args, rows: &[Row]) -> Result<(), Exit> {
    let scheme = if args.security().is_some() { "rediss" } else { "redis" };
    if let Some(address) = rows.iter().find_map(|row| row.spec.serial.as_deref()) {
        output::print_line(format!("Point an unchanged Redis application at the serial port: {scheme}://{address}"))?;
    }
    if let Some(address) = rows.first().map(|row| &row.spec.resp) {
        output::print_line(format!("The sharded port has the same keys as the henge command and HTTP: {scheme}://{address}"))?;
    }
    Ok(())
}

pub(super) fn show_json(rows: &[Row]) -> Result<(), Exit> {
    for Row { spec, status, zone } in rows {
        let member = &status.member;
        let line = serde_json::json!({
            "name": member.name, "address": member.address, "http": spec.http, "resp": spec.resp, "s3": spec.s3,
            "resp_serial": spec.serial,
            "member": member.member.to_string(), "zone": zone,
            "generation": member.generation.0, "partitions": member.partitions, "keys": member.keys, "links_up": links_up(status),
        });
        output::print_line(line)?;
    }
    Ok(())
}
