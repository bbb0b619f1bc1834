//! `henge up --zones`: the zones of a local cluster.
//!
//! A member keeps the zone with which it entered the cluster. `DIR/zones` records their number, for the peers that later runs add.

use super::Args;
use super::roster::{existing_numbers, peer_name};
use crate::cli::Exit;
use crate::cli::layout::plural;
use std::path::{Path, PathBuf};

/// Two peers per zone must fit `PEERS_MAX`.
pub(super) const ZONES_MAX: u16 = super::roster::PEERS_MAX / 2;

/// The zone of a peer. Peers get the zones in turn.
pub(super) fn zone_name(peer_number: u16, zones: u16) -> String {
    format!("zone-{}", (peer_number - 1) % zones + 1)
}

/// Two peers per zone, or as many more as it takes to hold all replicas.
pub(super) fn default_peers(zones: u16, replicas: u8) -> u16 {
    zones * u16::from(replicas).div_ceil(zones).max(2)
}

/// The number of zones: that of the cluster in `--dir`, or `--zones` for a new one. Refuses a `--zones` that cannot be met.
pub(super) fn resolve(args: &Args) -> Result<Option<u16>, Exit> {
    let Some(first) = existing_numbers(args).first().copied() else {
        if let Some(zones) = args.zones
            && let Some(peers) = args.peers
            && peers < zones
        {
            return Err(Exit::new(Exit::USAGE, format!("--zones {zones} needs at least {zones} peers, but --peers is {peers}")));
        }
        return Ok(args.zones);
    };

    let recorded = read(&args.dir)?;
    if args.zones.is_some() && args.zones != recorded {
        let message = format!(
            "the cluster in this directory was formed with {}; omit --zones or choose another --dir. To move a member, use `henge \
             cluster set {} --zone ZONE`",
            recorded.map_or("no --zones".to_string(), |zones| plural(usize::from(zones), "zone")),
            peer_name(first)
        );
        return Err(Exit::new(Exit::REFUSED, message));
    }
    Ok(recorded)
}

/// Records the number of zones of a new cluster. It must precede the peers' directories.
pub(super) fn record(args: &Args) -> Result<(), Exit> {
    let path = path(&args.dir);
    let written = match args.zones {
        _ if !existing_numbers(args).is_empty() => Ok(()),
        Some(zones) => std::fs::write(&path, format!("{zones}\n")),
        // Left by a cluster whose peers have been deleted.
        None if matches!(read(&args.dir), Ok(Some(_))) => std::fs::remove_file(&path),
        None => Ok(()),
    };
    written.map_err(|error| Exit::new(Exit::REFUSED, format!("cannot write {}: {error}; choose another --dir", path.display())))
}

fn read(dir: &Path) -> Result<Option<u16>, Exit> {
    let path = path(dir);
    if !path.is_file() {
        return Ok(None);
    }

    let invalid = |reason: String| {
        Exit::new(Exit::REFUSED, format!("cannot read {}: {reason}; write the number of zones to it, or delete it", path.display()))
    };
    let text = std::fs::read_to_string(&path).map_err(|error| invalid(error.to_string()))?;
    let zones = text.trim().parse().ok().filter(|zones| (1..=ZONES_MAX).contains(zones));
    zones.map(Some).ok_or_else(|| invalid(format!("expected a number from 1 to {ZONES_MAX}")))
}

fn path(dir: &Path) -> PathBuf {
    dir.join("zones")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_size_fills_the_zones_evenly_and_holds_all_replicas() {
        let sizes =
            [(1, 3), (2, 3), (3, 3), (2, 6), (3, 7), (ZONES_MAX, 3)].map(|(zones, replicas)| default_peers(zones, replicas));
        assert_eq!(sizes, [3, 4, 6, 6, 9, 100]);
        assert_eq!([1, 2, 3, 4].map(|number| zone_name(number, 3)), ["zone-1", "zone-2", "zone-3", "zone-1"]);
    }
}
