//! Sentinel's channels, to which any token may subscribe. Only `+switch-master` gets messages from the peer.

use crate::message::reserved_channels::SENTINEL_EVENTS;
use std::sync::LazyLock;

/// Clients subscribe to several events in one command. They disagree on the signs, so each is accepted with any or none.
pub(in crate::gateway::resp) static CHANNELS: LazyLock<Vec<String>> =
    LazyLock::new(|| SENTINEL_EVENTS.iter().flat_map(|event| ["+", "-", ""].map(|sign| format!("{sign}{event}"))).collect());
