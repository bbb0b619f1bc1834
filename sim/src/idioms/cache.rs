//! A cache that is filled after a miss. A hit has the latest fill, and there is none after its TTL or an invalidation.

use super::lifetime::Lifetime;
use super::{Application, Client, Reply, timed};

/// The share of the fills that are invalidated at once.
const INVALIDATED_SHARE: f64 = 0.2;

pub(super) async fn run(application: &Application, client: &mut impl Client) -> Result<(), String> {
    let Application { key, ttl_ms, .. } = application;
    let end_ms = client.now_ms() + application.duration_ms();
    let mut fills = 0;
    let mut cached: Option<Lifetime> = None;

    while client.now_ms() < end_ms {
        application.think(client).await;
        let (reply, span) = timed(client, format!("GET {key}")).await?;
        let is_hit = reply != Reply::Null;
        if is_hit && (cached.is_none() || reply != Reply::Text(fills.to_string())) {
            return Err(format!("a stale hit: {reply:?} in {span:?}, after {fills} fills"));
        }
        if let Some(lifetime) = cached {
            lifetime.check(is_hit, span)?;
        }
        if is_hit {
            continue;
        }

        fills += 1;
        let (_, span) = timed(client, format!("SET {key} {fills} PX {ttl_ms}")).await?;
        cached = Some(Lifetime::starting(span, application));

        if client.rng().chance(INVALIDATED_SHARE) {
            client.send(format!("DEL {key}").into()).await?;
            cached = None;
        }
    }
    Ok(())
}
