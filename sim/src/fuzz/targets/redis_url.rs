//! The URL of a Redis server, as `henge load` takes it.

use super::super::{Outcome, Probe, Target, outcome_class};
use super::{no_fix_up, no_structure};
use henge::unstable::cli::parse_redis_url;

const SEEDS: [&str; 4] = [
    "redis://ada:p%40ss@host:6380/2",
    "rediss://[::1]?password=a@b&ssl_cert_reqs=none&ssl_ca_certs=%2Fca#insecure",
    "redis+socket://:word@/run/redis.sock?virtual_host=1",
    "/run/redis.sock?db=1&socket_timeout=5",
];

pub(super) fn targets() -> Vec<Target> {
    vec![Target {
        name: "redis-url",
        seeds: || SEEDS.map(|seed| seed.as_bytes().to_vec()).into(),
        dictionary: &[b"://", b"unix:", b"@/", b"?db=", b"&password=", b"&ssl=true", b"%ff"],
        check,
        fix_up: no_fix_up,
        mutate_structure: no_structure,
        memory_max: |length| 4_096 + 32 * length,
    }]
}

fn check(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    check_as_password(input)?;
    let text = String::from_utf8_lossy(input);
    Ok(match probe.decode(|| parse_redis_url(&text)) {
        Some((address, password)) => Outcome::Accepted(outcome_class("url", &[address.len(), password.is_some().into()])),
        None => Outcome::Rejected(outcome_class("invalid", &[input.len()])),
    })
}

/// An encoded password arrives whole from either place in a URL, and stays out of the address, which messages show.
fn check_as_password(input: &[u8]) -> Result<(), String> {
    let password = &input[..input.len().min(64)];
    let encoded = Vec::from_iter(password.iter().map(|byte| format!("%{byte:02x}"))).concat();
    for url in [format!("redis://:{encoded}@host:1"), format!("redis://host:1?password={encoded}")] {
        let (address, parsed) = parse_redis_url(&url).ok_or_else(|| format!("{url} is refused"))?;
        if address != "host:1" || parsed.as_deref().unwrap_or_default() != password {
            return Err(format!("{url} is read as {address} with the password {parsed:?}"));
        }
    }
    Ok(())
}
