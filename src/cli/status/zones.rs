//! The part of `henge status` about zones.

use super::Report;
use crate::cli::layout;
use crate::gateway::zones::Zones;
use crate::membership::Topology;
use crate::message::ViewState;
use crate::ring::MemberId;
use comfy_table::{ContentArrangement, Table};

/// `None` unless the cluster has several zones.
pub(super) fn assess(topology: &Topology, reports: &[Report]) -> Option<Zones> {
    let up = reports.iter().filter(|report| report.response.is_ok() && !is_cut_off(report.member, reports));
    Zones::of(topology, &up.map(|report| (report.member, &report.round_trips)).collect())
}

/// True if at least half of the peers that respond have declared a member dead. This client may reach it all the same.
pub(super) fn is_cut_off(member: MemberId, reports: &[Report]) -> bool {
    let statuses = || reports.iter().filter_map(|report| report.response.as_ref().ok());
    let views = statuses().flat_map(|status| &status.gossip.others);
    2 * views.filter(|view| view.member == member && view.state == ViewState::Dead).count() >= statuses().count()
}

pub(super) fn table(zones: &Zones, wide: bool) -> Table {
    let mut table = layout::table();
    if wide {
        table.set_content_arrangement(ContentArrangement::Disabled);
    }
    table.set_header(["zone", "up", "round trips", "survives its loss"]);
    for zone in zones.iter() {
        table.add_row([zone.label(), format!("{}/{}", zone.up, zone.members), zone.round_trips_text(), zones.verdict(zone)]);
    }
    table
}
