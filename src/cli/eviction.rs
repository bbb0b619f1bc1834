//! Parses the options that name caches.
//!
//! An empty value counts as none, since Compose expands an unset variable to one.

use super::Exit;
use super::options::PeerOptions;
use crate::message::DatabaseId;
use crate::ops::redis::{MaxmemoryPolicy, SerialEviction};
use bytes::Bytes;

/// Parses the `DB[:PREFIX]` values of `flag`.
pub(super) fn parse_scopes(flag: &str, values: &[String]) -> Result<Vec<(DatabaseId, Bytes)>, Exit> {
    let mut scopes = Vec::new();
    for text in values.iter().filter(|text| !text.is_empty()) {
        let (number, prefix) = text.split_once(':').unwrap_or((text, ""));
        let invalid =
            |error| Exit::new(Exit::USAGE, format!("{flag} {text:?}: {error}, as in 1 or 1:cache:; repeat the flag for more"));
        let database: DatabaseId = number.parse().map_err(invalid)?;
        scopes.push((database, Bytes::copy_from_slice(prefix.as_bytes())));
    }
    Ok(scopes)
}

/// Parses `--maxmemory-policy`.
pub(super) fn parse_policy(text: &str) -> Result<MaxmemoryPolicy, &'static str> {
    let policies = [MaxmemoryPolicy::VolatileLru, MaxmemoryPolicy::AllkeysLru];
    let policy = policies.into_iter().find(|policy| policy.name() == text);
    policy.ok_or("expected volatile-lru or allkeys-lru; for noeviction, omit this option and --serial-evict")
}

pub(super) fn policy_without_scope() -> Exit {
    let message = "--maxmemory-policy needs --serial-evict DB[:PREFIX], which names the keys that may be evicted";
    Exit::new(Exit::USAGE, message)
}

/// The caches of the serial databases. Exit code 2 if an option is invalid, or would have no effect.
pub(super) fn serial_eviction(options: &PeerOptions) -> Result<SerialEviction, Exit> {
    let scopes = parse_scopes("--serial-evict", options.serial_evict.as_deref().unwrap_or_default())?;
    if !scopes.is_empty() && options.resp_serial.is_none() {
        let message = "--serial-evict needs --resp-serial; for a cache at the sharded port, use --evict or --evict-db";
        return Err(Exit::new(Exit::USAGE, message));
    }

    if scopes.iter().any(|(_, prefix)| prefix.ends_with(b"*")) {
        return Err(Exit::new(Exit::USAGE, "--serial-evict takes a prefix, not a pattern: omit the *"));
    }

    let name = options.maxmemory_policy.as_deref().unwrap_or_default();
    if name.is_empty() {
        return Ok(SerialEviction { scopes, policy: MaxmemoryPolicy::default() });
    }

    let policy =
        parse_policy(name).map_err(|reason| Exit::new(Exit::USAGE, format!("invalid --maxmemory-policy {name:?}: {reason}")))?;
    if scopes.is_empty() {
        return Err(policy_without_scope());
    }
    Ok(SerialEviction { scopes, policy })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_is_all_that_follows_the_first_colon() {
        let scopes = parse_scopes("--serial-evict", &["0", "", "1:", "15::1:a,b"].map(String::from)).unwrap();
        let scopes = Vec::from_iter(scopes.into_iter().map(|(database, prefix)| (database.index(), prefix)));
        assert_eq!(scopes, [(0, Bytes::new()), (1, Bytes::new()), (15, Bytes::from(":1:a,b"))]);
    }
}
