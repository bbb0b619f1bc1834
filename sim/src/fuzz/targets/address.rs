//! The `HOST:PORT` values of `--advertise`, `--http-advertise` and `--seeds`.

use super::super::{Outcome, Probe, Target, outcome_class};
use super::{lines, no_fix_up, no_structure};
use henge::unstable::server::{check_dial_address, check_http_address};

pub(super) fn targets() -> Vec<Target> {
    vec![Target {
        name: "addresses",
        seeds: || lines("10.0.0.1:7401\n[::1]:1\nfe80::1%eth0:80\nhenge-0.henge.svc.:65535"),
        dictionary: &[b":", b"[", b"]", b".", b"%", b":0", b"65536", b"\n"],
        fix_up: no_fix_up,
        mutate_structure: no_structure,
        check,
        memory_max: |_| 0,
    }]
}

/// An accepted address has a port and is valid in a member list.
fn check(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let text = String::from_utf8_lossy(input);
    if let Err(reason) = probe.decode(|| check_dial_address(&text)) {
        return Ok(Outcome::Rejected(outcome_class(reason, &[])));
    }
    let has_port =
        text.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<std::num::NonZeroU16>().is_ok());
    if !has_port || text.len() > henge::unstable::limits::MEMBER_ADDRESS_BYTES_MAX || text.contains(char::is_control) {
        return Err(format!("{text:?} was accepted"));
    }
    if check_http_address(&text).is_ok() && !text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:[]".contains(&byte)) {
        return Err(format!("{text:?} was accepted for a URL"));
    }
    Ok(Outcome::Accepted(outcome_class("address", &[text.len(), text.matches(':').count(), text.matches('.').count()])))
}
