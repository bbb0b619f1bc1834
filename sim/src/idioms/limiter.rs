//! A fixed-window rate limiter. Every window starts with 1, counts each request once, and ends on time.

use super::{Application, Client, Idiom, Reply, Span, eval, timed, unexpected};
use crate::workload::redis::Request;
use std::cell::RefCell;
use std::collections::BTreeMap;

const SCRIPT: &str = "local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end return n";

/// The requests of all clients, by the count that each got.
pub(super) type Hits = RefCell<BTreeMap<i64, Vec<Span>>>;

pub(super) async fn run(application: &Application, client: &mut impl Client) -> Result<(), String> {
    let end_ms = client.now_ms() + application.duration_ms();
    while client.now_ms() < end_ms {
        let (count, span) = hit(application, client).await?;
        application.hits.borrow_mut().entry(count).or_default().push(span);

        // In a burst, a window is likely to end during a request.
        if client.rng().chance(0.3) {
            application.think(client).await;
        }
    }
    Ok(())
}

async fn hit(application: &Application, client: &mut impl Client) -> Result<(i64, Span), String> {
    let Application { idiom, key, ttl_ms, .. } = application;
    let request = match idiom {
        Idiom::BlockLimiter => Request::Block(vec![format!("INCR {key}"), format!("PEXPIRE {key} {ttl_ms} NX")]),
        Idiom::ScriptLimiter => eval(SCRIPT, key, *ttl_ms).into(),
        _ => format!("INCR {key}").into(),
    };

    let (reply, mut span) = timed(client, request).await?;
    let count = match &reply {
        Reply::Integer(count) => *count,
        Reply::Array(replies) if let [Reply::Integer(count), _] = replies[..] => count,
        other => return Err(unexpected(other)),
    };

    if *idiom == Idiom::Limiter && count == 1 {
        client.send(format!("PEXPIRE {key} {ttl_ms}").into()).await?;
        span.ended = client.now_ms();
    }
    Ok((count, span))
}

pub(super) fn check(hits: &BTreeMap<i64, Vec<Span>>, window_ms: u64, tolerance_ms: u64) -> Result<(), String> {
    let with_count = |count: i64| hits.get(&count).map_or(&[][..], Vec::as_slice);
    let starts = with_count(1);

    for (&count, spans) in hits.iter().filter(|(count, _)| **count != 1) {
        for hit in spans {
            let is_open = |start: &Span| start.sent <= hit.ended && hit.sent <= start.ended + window_ms + tolerance_ms;
            if !starts.iter().any(is_open) {
                return Err(format!("a window does not end: the count is {count} in {hit:?}"));
            }
        }

        // The hits are in the order of their replies, and each needs a predecessor of its own.
        for (earlier, hit) in spans.iter().enumerate() {
            if with_count(count - 1).iter().filter(|previous| previous.sent <= hit.ended).count() <= earlier {
                return Err(format!("a window does not count up from 1: {count} in {hit:?} follows no {}", count - 1));
            }
        }
    }

    for pair in starts.windows(2) {
        if pair[1].ended + tolerance_ms < pair[0].sent.min(pair[1].sent) + window_ms {
            return Err(format!("a window ends early: the count is 1 in each of {pair:?}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdict on counts that are 40 ms apart, for a window of 100 ms.
    fn verdict(counts: &[i64]) -> String {
        let mut hits: BTreeMap<i64, Vec<Span>> = BTreeMap::new();
        for (sent, count) in (0..).step_by(40).zip(counts) {
            hits.entry(*count).or_default().push(Span { sent, ended: sent + 1 });
        }
        check(&hits, 100, 3).err().unwrap_or_default()
    }

    #[test]
    fn each_kind_of_wrong_window_is_found() {
        assert_eq!(verdict(&[1, 2, 3, 1, 2, 3, 1]), "");
        assert!(verdict(&[1, 2, 3, 4]).contains("does not end"));
        assert!(verdict(&[1, 2, 3, 2, 3]).contains("does not end"));
        assert!(verdict(&[1, 2, 2]).contains("does not count up"));
        assert!(verdict(&[1, 2, 3, 1, 5]).contains("does not count up"));
        assert!(verdict(&[1, 2, 1]).contains("ends early"));
    }
}
