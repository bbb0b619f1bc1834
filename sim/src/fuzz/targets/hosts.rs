//! The names of `--http-allowed-hosts`.

use super::super::{Outcome, Probe, Target, outcome_class};
use super::{lines, no_fix_up, no_structure};
use henge::unstable::gateway::http::AllowedHost;

pub(super) fn targets() -> Vec<Target> {
    vec![Target {
        name: "hosts",
        seeds: || lines("DB.example.org.\nhenge_peers\n*\n[::1]\n127.0.0.1"),
        dictionary: &[b".", b"*", b":80", b"[", b"]", b"::", b" ", b"example"],
        fix_up: no_fix_up,
        mutate_structure: no_structure,
        check,
        memory_max: |bytes| 64 + 2 * bytes,
    }]
}

/// `henge up` passes the names on to its peers as text, so they must round-trip.
fn check(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let Ok(text) = std::str::from_utf8(input) else { return Ok(Outcome::Rejected(0)) };
    let Ok(host) = probe.decode(|| text.parse::<AllowedHost>()) else { return Ok(Outcome::Rejected(1)) };
    let printed = host.to_string();
    if printed.contains(',') || printed.parse::<AllowedHost>() != Ok(host) {
        return Err(format!("{text:?} does not round-trip through {printed:?}"));
    }
    Ok(Outcome::Accepted(outcome_class("host", &[printed.len()])))
}
