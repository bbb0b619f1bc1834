//! Sentinel's channels, to which any token may subscribe. Only `+switch-master` gets messages from the peer.

use std::sync::LazyLock;

/// The events that clients subscribe to, mostly in one command. They disagree on the signs, so each is accepted with any or none.
const EVENTS: &[&str] = &[
    "convert-to-slave",
    "elected-leader",
    "failover-end",
    "failover-end-for-timeout",
    "fix-slave-config",
    "odown",
    "reboot",
    "replica-reconf-done",
    "reset-master",
    "role-change",
    "sdown",
    "sentinel",
    "slave",
    "slave-reconf-done",
    "switch-master",
];

pub(in crate::gateway::resp) static CHANNELS: LazyLock<Vec<String>> =
    LazyLock::new(|| EVENTS.iter().flat_map(|event| ["+", "-", ""].map(|sign| format!("{sign}{event}"))).collect());
