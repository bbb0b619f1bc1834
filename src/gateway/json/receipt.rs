//! Write receipts as JSON.

use super::{KeyJson, sync_text};
use crate::message::{Ack, FallbackAck, Receipt, RingTable, key_name};
use crate::ring::MemberId;
use crate::vclock::SignedContext;
use serde_json::json;
use std::collections::BTreeMap;

/// Member names by id.
#[derive(Clone, Default, Debug)]
pub struct Names(BTreeMap<MemberId, String>);

impl Names {
    /// Collects the names of a ring's members.
    pub fn from_ring(table: &RingTable) -> Names {
        Names(table.members.iter().map(|founder| (founder.member, founder.name.clone())).collect())
    }

    /// A member's name, or its abbreviated id if unknown.
    pub fn get(&self, member: MemberId) -> String {
        self.0.get(&member).cloned().unwrap_or_else(|| format!("{member:?}"))
    }
}

/// Renders the receipt for a write to `key`.
pub fn receipt_json(key: &[u8], receipt: &Receipt, names: &Names) -> serde_json::Value {
    let ack = |ack: &Ack| json!({ "name": names.get(ack.member), "member": ack.member.to_string(), "sync": sync_text(ack.sync) });
    let fallback = |fallback: &FallbackAck| {
        let targets: Vec<String> = fallback.hint_targets.iter().map(|owner| names.get(*owner)).collect();
        json!({ "name": names.get(fallback.member), "for": targets })
    };
    json!({
        "key": KeyJson::new(key_name(key)),
        "acks": receipt.acks.iter().map(ack).collect::<Vec<_>>(),
        "stood_in": receipt.stood_in.iter().map(fallback).collect::<Vec<_>>(),
        "coordinator": names.get(receipt.coordinator.member),
        "written": receipt.dots.len(),
        "replaced": receipt.covered.len(),
        "context": SignedContext::to_text(&receipt.context),
    })
}
