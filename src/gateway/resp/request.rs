//! Sends requests to the coordinator and translates its responses to RESP.

use super::framing::Words;
use super::frontend::Gate;
use super::queue::Work;
use super::response::Answer;
use super::session::Outcome;
use crate::limits;
use crate::message::{Failure, FailureKind, Found, Get, Quorum, Receipt, Reply, Request, Value};
use bytes::Bytes;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;

/// The handler of an asynchronous command.
pub(super) type Begin = fn(Rc<Gate>, Words) -> Work;

/// Boxes a command's future, turning its error into the response.
pub(super) fn work(outcome: impl Future<Output = Outcome> + 'static) -> Work {
    Box::pin(async move { outcome.await.unwrap_or_else(|error| error) })
}

/// A last-writer-wins read of a whole key.
pub(super) fn read_request(key: &Bytes) -> Request {
    Request::Get(Get {
        key: key.clone(),
        path: String::new(),
        r: Quorum::Default,
        session: Bytes::new(),
        last_writer_wins: true,
        deadline_ms: 0,
        wants_context: false,
    })
}

/// Reads a key; `None` if it is missing. Returns the newest sibling and counts the others as hidden.
pub(super) async fn get(gate: &Gate, key: &Bytes) -> Result<Option<Found>, Answer> {
    match gate.ask(read_request(key)).await {
        Reply::Found(found) => {
            gate.hide(found.hidden);
            Ok(Some(found))
        }
        Reply::Missing(_) => Ok(None),
        other => Err(error(other)),
    }
}

/// Performs a write and waits for its receipt.
pub(super) async fn written(gate: &Gate, request: Request) -> Result<Receipt, Answer> {
    match gate.ask(request).await {
        Reply::Written(receipt) => Ok(receipt),
        other => Err(error(other)),
    }
}

/// Converts a value to a Redis string: bytes verbatim regardless of content type, a document as JSON, a counter in decimal.
pub(super) fn text(found: Found) -> Result<Bytes, Answer> {
    match found.value {
        Some(Value::Bytes(bytes) | Value::Json(bytes) | Value::Counter(bytes)) => Ok(bytes),
        Some(Value::Typed(typed)) => Ok(typed.bytes()),
        Some(Value::Set(_)) => Err(wrong_type()),
        None => Err(Answer::error("ERR the key has siblings that cannot be resolved automatically: read it with `henge get`")),
    }
}

pub(super) fn wrong_type() -> Answer {
    Answer::error("WRONGTYPE Operation against a key holding the wrong kind of value")
}

/// Reads a key as a string; `None` if it is missing.
pub(super) async fn get_text(gate: &Gate, key: &Bytes) -> Result<Option<Bytes>, Answer> {
    get(gate, key).await?.map(text).transpose()
}

/// Converts a failure or unexpected response to a RESP error.
pub(super) fn error(reply: Reply) -> Answer {
    match reply {
        Reply::Failed(failure) => failed(&failure),
        // For a forwarded request, the remote peer may return any response type.
        _ => Answer::error("UNKNOWN unexpected response type from the coordinator; check that all peers run the same version"),
    }
}

/// Maps a failure to a Redis-style error. Clients recognize some of these codes and display the message for all.
pub(super) fn failed(failure: &Failure) -> Answer {
    let code = match failure.kind {
        FailureKind::BadRequest | FailureKind::TooLarge | FailureKind::BadContext | FailureKind::TooManySiblings => "ERR",
        FailureKind::Unavailable => "UNAVAILABLE",
        FailureKind::Unknown => "UNKNOWN",
        FailureKind::Overloaded => "TRYAGAIN",
        FailureKind::NotFormed => "LOADING",
        FailureKind::Storage => "MISCONF",
        FailureKind::OutOfMemory => "OOM",
    };
    let again = match failure.retry_after_ms {
        0 => String::new(),
        after => format!(" (retry in {after} ms)"),
    };
    Answer::error(format!("{code} {}{again}", failure.message))
}

/// Runs up to `RESP_KEYS_AT_ONCE` futures concurrently and passes each index and result to `take` in completion order. Stops if
/// `take` returns false.
pub(super) async fn each<F: Future>(works: impl Iterator<Item = F>, mut take: impl FnMut(usize, F::Output) -> bool) {
    let mut works = works.enumerate();
    let mut running: Vec<(usize, Pin<Box<F>>)> = Vec::new();
    loop {
        let room = limits::RESP_KEYS_AT_ONCE - running.len();
        running.extend(works.by_ref().take(room).map(|(number, work)| (number, Box::pin(work))));
        if running.is_empty() {
            return;
        }
        let done = poll_fn(|context| {
            let mut done = Vec::new();
            running.retain_mut(|(number, work)| match work.as_mut().poll(context) {
                Poll::Ready(output) => {
                    done.push((*number, output));
                    false
                }
                Poll::Pending => true,
            });
            if done.is_empty() { Poll::Pending } else { Poll::Ready(done) }
        });
        for (number, output) in done.await {
            if !take(number, output) {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[tokio::test]
    async fn each_runs_all_futures_with_bounded_concurrency() {
        let (running, most) = (Cell::new(0), Cell::new(0));
        let works = (0..1_000).map(|number| {
            let (running, most) = (&running, &most);
            async move {
                running.set(running.get() + 1);
                most.set(running.get().max(most.get()));
                for _ in 0..number % 7 {
                    tokio::task::yield_now().await;
                }
                running.set(running.get() - 1);
                number
            }
        });
        let mut taken = vec![false; 1_000];
        each(works, |number, output| {
            assert_eq!(number, output);
            assert!(!std::mem::replace(&mut taken[number], true));
            true
        })
        .await;
        assert!(taken.iter().all(|taken| *taken));
        assert!(most.get() <= limits::RESP_KEYS_AT_ONCE && most.get() > 1, "{}", most.get());
    }

    #[tokio::test]
    async fn each_stops_when_the_callback_returns_false() {
        let mut taken = 0;
        each((0..1_000).map(std::future::ready), |_, _| {
            taken += 1;
            taken < 10
        })
        .await;
        assert_eq!(taken, 10);
    }

    #[test]
    fn unexpected_response_type_is_an_error() {
        let Answer::Error(text) = error(Reply::Formed) else { panic!("no error") };
        assert!(text.starts_with("UNKNOWN ") && text.ends_with("the same version"), "{text}");
    }

    #[test]
    fn failures_map_to_error_codes_with_retry_delay() {
        use FailureKind::*;
        for (kind, code) in [
            (BadRequest, "ERR"),
            (TooLarge, "ERR"),
            (BadContext, "ERR"),
            (TooManySiblings, "ERR"),
            (Unavailable, "UNAVAILABLE"),
            (Unknown, "UNKNOWN"),
            (Overloaded, "TRYAGAIN"),
            (NotFormed, "LOADING"),
            (Storage, "MISCONF"),
            (OutOfMemory, "OOM"),
        ] {
            let failure = Failure { kind, message: "too few".into(), retry_after_ms: 50 };
            assert_eq!(failed(&failure), Answer::error(format!("{code} too few (retry in 50 ms)")));
            assert_eq!(failed(&Failure { retry_after_ms: 0, ..failure }), Answer::error(format!("{code} too few")));
        }
    }
}
