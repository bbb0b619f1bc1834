//! The channels whose messages client libraries take for the server's.

/// The events of Redis Sentinel. Each has a channel of its name after a `+`, a `-` or both.
pub(crate) const SENTINEL_EVENTS: &[&str] = &[
    "cmd-link-reconnection",
    "config-update-from",
    "convert-to-slave",
    "dup-sentinel",
    "elected-leader",
    "failover-abort-no-good-slave",
    "failover-abort-not-elected",
    "failover-abort-slave-timeout",
    "failover-detected",
    "failover-end",
    "failover-end-for-timeout",
    "failover-state-reconf-slaves",
    "failover-state-select-slave",
    "failover-state-send-slaveof-noone",
    "failover-state-wait-promotion",
    "fix-slave-config",
    "monitor",
    "new-epoch",
    "odown",
    "promoted-slave",
    "pubsub-link-reconnection",
    "reboot",
    "redirect-to-master",
    "replica",
    "replica-reconf-done",
    "reset-master",
    "role-change",
    "script-child",
    "script-error",
    "script-timeout",
    "sdown",
    "selected-slave",
    "sentinel",
    "sentinel-address-switch",
    "sentinel-address-update",
    "sentinel-invalid-addr",
    "set",
    "slave",
    "slave-reconf-done",
    "slave-reconf-inprog",
    "slave-reconf-sent",
    "slave-reconf-sent-be",
    "slave-reconf-sent-timeout",
    "switch-master",
    "tilt",
    "try-failover",
    "vote-for-leader",
];

/// Sentinel's own channel, and the events that clients also expect without a sign. Others, such as `reboot`, are ordinary names.
const SENTINEL_UNSIGNED: &[&str] =
    &["__sentinel__:hello", "failover-end", "failover-end-for-timeout", "fix-slave-config", "switch-master"];

/// Keyspace notifications, invalidations of client-side caches, and the two on which StackExchange.Redis reconfigures itself.
const NOTIFICATION_PREFIXES: &[&str] = &["__keyspace@", "__keyevent@", "__redis__:", "__Booksleeve_", "AzureRedisEvents"];

/// No client may publish to these channels: others would take their tokens to the address in the message.
pub(crate) fn is_sentinel_channel(channel: &[u8]) -> bool {
    let (names, name) = match channel {
        [b'+' | b'-', event @ ..] => (SENTINEL_EVENTS, event),
        _ => (SENTINEL_UNSIGNED, channel),
    };
    names.iter().any(|known| known.as_bytes() == name)
}

/// The messages of these channels concern all keys or all clients, so a token that is limited to some keys may not send them.
pub(crate) fn is_notification_channel(channel: &[u8]) -> bool {
    NOTIFICATION_PREFIXES.iter().any(|prefix| channel.starts_with(prefix.as_bytes()))
}
