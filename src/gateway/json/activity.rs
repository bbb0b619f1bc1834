//! The activity of a cluster as JSON, for `/activity` and `henge top`.

use super::KeyJson;
use crate::activity::{KeyName, Rates, SlowCommand, Summary};
use serde_json::{Value, json};

pub(crate) fn activity_json(summary: &Summary) -> Value {
    let peers = summary
        .peers
        .iter()
        .map(|(name, rates)| with_rates(json!({ "name": name, "error": rates.as_ref().err() }), rates.as_ref().ok()));
    let keys = summary.keys.iter().map(|(key, rates)| with_rates(with_key(json!({}), Some(key)), Some(rates)));
    let named = |field: &str, rows: &[(String, Rates)]| {
        Vec::from_iter(rows.iter().map(|(name, rates)| with_rates(json!({ field: name }), Some(rates))))
    };
    let largest = summary.largest.iter().map(|(key, bytes)| with_key(json!({ "bytes": bytes }), Some(key)));

    let fields = json!({
        "seconds": summary.elapsed_ms as f64 / 1_000.0,
        "peers": Vec::from_iter(peers),
        "keys": Vec::from_iter(keys),
        "tokens": named("token", &summary.tokens),
        "clients": named("client", &summary.clients),
        "largest": Vec::from_iter(largest),
        "largest_complete": summary.is_largest_complete,
        "slow": Vec::from_iter(summary.slow.iter().map(|(peer, entry)| slow_json(peer, entry))),
    });
    with_rates(fields, Some(&summary.total))
}

fn slow_json(peer: &str, entry: &SlowCommand) -> Value {
    let fields = json!({
        "time_ms": entry.time_ms, "peer": peer, "frontend": entry.frontend, "client": entry.client, "token": entry.token,
        "command": entry.command, "took_ms": entry.microseconds as f64 / 1_000.0, "batch": entry.batch,
    });
    with_key(fields, entry.key.as_ref())
}

fn with_key(mut object: Value, key: Option<&KeyName>) -> Value {
    object["key"] = json!(key.map(|key| KeyJson::new(&key.name)));
    object["db"] = json!(key.map_or(0, |key| key.database));
    object["serial"] = json!(key.is_some_and(|key| key.is_serial));
    object
}

fn with_rates(mut object: Value, rates: Option<&Rates>) -> Value {
    let rounded = |rate: f64| (rate * 100.0).round() / 100.0;
    object["requests_per_second"] = json!(rates.map(|rates| rounded(rates.requests)));
    object["bytes_per_second"] = json!(rates.map(|rates| rounded(rates.bytes)));
    object
}
