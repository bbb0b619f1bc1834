//! Sends requests to the coordinator and translates its responses to RESP.

use super::framing::Args;
use super::frontend::Frontend;
use super::queue::CommandFuture;
use super::response::Response;
use super::session::CommandResult;
use crate::limits;
use crate::message::{
    Condition, Failure, FailureKind, Found, Get, KeyOperation, Quorum, Receipt, Reply, Request, Transaction, TransactionOutcome,
};
use crate::vclock::{Path, Selection, element_name};
use bytes::Bytes;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;

/// Members of more bytes than this are looked up in the whole value, so that the request stays far below the frame size limit.
const SAMPLE_BYTES_MAX: usize = 64 << 10;

/// The handler of an asynchronous command.
pub(super) type AsyncHandler = fn(Rc<Frontend>, Args) -> CommandFuture;

/// A last-writer-wins read of a whole key.
pub(super) fn read_request(key: &Bytes) -> Request {
    read_path(key, String::new())
}

fn read_path(key: &Bytes, path: String) -> Request {
    Request::Get(Get {
        key: key.clone(),
        path,
        r: Quorum::Default,
        session: Bytes::new(),
        last_writer_wins: true,
        deadline_ms: 0,
        wants_context: false,
    })
}

/// Reads a path, in order with the connection's WATCH if that concerns the key.
async fn read(frontend: &Frontend, key: &Bytes, path: String) -> Reply {
    match frontend.watches_on(key) {
        // Boxed, so that the future of a plain read stays small.
        Some(watches) => Box::pin(watches.read(frontend, key, path)).await,
        None => frontend.call(read_path(key, path)).await,
    }
}

/// Reads a key; `None` if it is missing. Returns the newest sibling and counts the others as hidden.
pub(super) async fn get(frontend: &Frontend, key: &Bytes) -> Result<Option<Found>, Response> {
    found(frontend, read(frontend, key, String::new()).await)
}

/// Like [`get`], but a large set or document may lack members other than these. Only this read reports the key's expiry.
pub(super) async fn sample(frontend: &Frontend, key: &Bytes, members: &[Bytes]) -> Result<Option<Found>, Response> {
    match read(frontend, key, sample_path(members)).await {
        // The coordinator predates samples.
        Reply::Failed(failure) if failure.kind == FailureKind::BadRequest => get(frontend, key).await,
        reply => found(frontend, reply),
    }
}

/// A [`sample`] for a command that would skip its write on a stale value, and yet report success.
pub(super) async fn current_sample(frontend: &Frontend, key: &Bytes, members: &[Bytes]) -> Result<Option<Found>, Response> {
    let found = sample(frontend, key, members).await?;
    found.iter().try_for_each(Found::require_owners)?;
    Ok(found)
}

/// The path that samples these members, or all if they are too many.
pub(super) fn sample_path(members: &[Bytes]) -> String {
    if members.iter().map(|member| member.len() + 1).sum::<usize>() > SAMPLE_BYTES_MAX {
        return whole_sample_path();
    }
    // A name that makes no path is in no value.
    let paths: Vec<Path> = members.iter().filter_map(|member| Path::ROOT.push(&element_name(member)).ok()).collect();
    Selection::sample_path(&paths)
}

/// The path that samples every member.
pub(super) fn whole_sample_path() -> String {
    Selection::sample_path([&Path::ROOT])
}

/// Interprets the reply to a read.
#[inline]
pub(super) fn found(frontend: &Frontend, reply: Reply) -> Result<Option<Found>, Response> {
    match reply {
        Reply::Found(found) => {
            frontend.record_hidden(found.hidden);
            Ok(Some(found))
        }
        Reply::Missing(_) => Ok(None),
        other => Err(error(other)),
    }
}

/// Like [`get`], for one path of a document.
pub(super) async fn get_path(frontend: &Frontend, key: &Bytes, path: String) -> Result<Option<Found>, Response> {
    found(frontend, read(frontend, key, path).await)
}

/// Submits a write at once. The future yields its receipt.
#[inline]
pub(super) fn write(frontend: &Frontend, request: Request) -> impl Future<Output = Result<Receipt, Response>> {
    let mut reply = frontend.call(request);
    poll_fn(move |context| {
        Pin::new(&mut reply).poll(context).map(|reply| match reply {
            Reply::Written(receipt) => Ok(receipt),
            other => Err(error(other)),
        })
    })
}

/// The result of a transaction on one key.
pub(super) struct Outcome {
    /// The first false condition. Nothing was written then.
    pub(super) failed: Option<Condition>,
    /// The previous value, if there was one and it was requested.
    pub(super) previous: Option<Found>,
    pub(super) number: Option<i64>,
}

impl Outcome {
    /// Interprets the outcome of one operation with these conditions.
    pub(super) fn of(frontend: &Frontend, conditions: &[Condition], mut outcome: TransactionOutcome) -> Result<Outcome, Failure> {
        let result = outcome.results.pop().ok_or_else(unexpected_reply)?;
        let failed = outcome.failed_condition.map(|index| conditions.get(index as usize).cloned().ok_or_else(unexpected_reply));
        frontend.record_hidden(result.previous.as_ref().map_or(0, |found| found.hidden));
        Ok(Outcome { failed: failed.transpose()?, previous: result.previous, number: result.number })
    }

    /// Turns a false [`Condition::NotASet`] into Redis's type error.
    pub(super) fn check_type(self) -> Result<Outcome, Response> {
        if self.failed == Some(Condition::NotASet) { Err(wrong_type()) } else { Ok(self) }
    }

    /// The reply 1 if the mutation was applied, otherwise 0.
    pub(super) fn flag(&self) -> Response {
        Response::Integer(self.failed.is_none().into())
    }

    /// The reply with the new length or sum.
    pub(super) fn number(&self) -> CommandResult {
        Ok(Response::Integer(self.number.ok_or_else(unexpected_reply)?))
    }
}

/// Runs one operation as a transaction. Siblings are resolved as in [`get`].
pub(super) async fn transact(frontend: &Frontend, operation: KeyOperation) -> Result<Outcome, Failure> {
    let conditions = operation.conditions.clone();
    let transaction = Transaction::new([KeyOperation { last_writer_wins: true, ..operation }]);
    Outcome::of(frontend, &conditions, frontend.transact(transaction).await?)
}

pub(super) fn wrong_type() -> Response {
    Response::error("WRONGTYPE Operation against a key holding the wrong kind of value")
}

/// Converts a failure or unexpected response to a RESP error.
pub(super) fn error(reply: Reply) -> Response {
    match reply {
        Reply::Failed(failure) => failure.into(),
        // For a forwarded request, the remote peer may return any response type.
        _ => unexpected_reply().into(),
    }
}

pub(super) fn unexpected_reply() -> Failure {
    Failure::new(FailureKind::Unknown, "unexpected response type from the coordinator; check that all peers run the same version")
}

/// Maps a failure to a Redis-style error. Clients recognize some of these codes and display the message for all.
///
/// Codes such as `TRYAGAIN` and `LOADING` must not be used. After those, go-redis resends a whole pipeline, whose other commands
/// have run.
impl From<Failure> for Response {
    fn from(failure: Failure) -> Response {
        let code = match failure.kind {
            _ if failure.is_permission_denied() => "NOPERM",
            FailureKind::BadRequest | FailureKind::TooLarge | FailureKind::BadContext | FailureKind::TooManySiblings => "ERR",
            FailureKind::Unavailable | FailureKind::NotFormed => "UNAVAILABLE",
            FailureKind::Unknown => "UNKNOWN",
            FailureKind::Overloaded => "RETRY",
            FailureKind::Storage => "MISCONF",
            FailureKind::OutOfMemory => "OOM",
        };
        let retry_hint = match failure.retry_after_ms {
            0 => String::new(),
            after => format!(" (retry in {after} ms)"),
        };
        Response::error(format!("{code} {}{retry_hint}", failure.message))
    }
}

/// Runs up to `RESP_CONCURRENT_KEYS` futures concurrently and passes each index and result to `on_result` in completion order.
/// Stops if `on_result` returns false.
pub(super) async fn for_each_concurrent<F: Future>(
    futures: impl Iterator<Item = F>,
    mut on_result: impl FnMut(usize, F::Output) -> bool,
) {
    let mut futures = futures.enumerate();
    let mut running: Vec<(usize, Pin<Box<F>>)> = Vec::new();
    loop {
        let capacity = limits::RESP_CONCURRENT_KEYS - running.len();
        running.extend(futures.by_ref().take(capacity).map(|(index, future)| (index, Box::pin(future))));
        if running.is_empty() {
            return;
        }
        let done = poll_fn(|context| {
            let mut done = Vec::new();
            running.retain_mut(|(index, future)| match future.as_mut().poll(context) {
                Poll::Ready(output) => {
                    done.push((*index, output));
                    false
                }
                Poll::Pending => true,
            });
            if done.is_empty() { Poll::Pending } else { Poll::Ready(done) }
        });
        for (index, output) in done.await {
            if !on_result(index, output) {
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
        let (running, peak) = (Cell::new(0), Cell::new(0));
        let futures = (0..1_000).map(|index| {
            let (running, peak) = (&running, &peak);
            async move {
                running.set(running.get() + 1);
                peak.set(running.get().max(peak.get()));
                for _ in 0..index % 7 {
                    tokio::task::yield_now().await;
                }
                running.set(running.get() - 1);
                index
            }
        });
        let mut completed = vec![false; 1_000];
        for_each_concurrent(futures, |index, output| {
            assert_eq!(index, output);
            assert!(!std::mem::replace(&mut completed[index], true));
            true
        })
        .await;
        assert!(completed.iter().all(|completed| *completed));
        assert!(peak.get() <= limits::RESP_CONCURRENT_KEYS && peak.get() > 1, "{}", peak.get());
    }

    #[tokio::test]
    async fn each_stops_when_the_callback_returns_false() {
        let mut completed = 0;
        for_each_concurrent((0..1_000).map(std::future::ready), |_, _| {
            completed += 1;
            completed < 10
        })
        .await;
        assert_eq!(completed, 10);
    }

    #[test]
    fn unexpected_response_type_is_an_error() {
        let Response::Error(text) = error(Reply::Formed) else { panic!("no error") };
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
            (Overloaded, "RETRY"),
            (NotFormed, "UNAVAILABLE"),
            (Storage, "MISCONF"),
            (OutOfMemory, "OOM"),
        ] {
            let failure = Failure { kind, message: "too few".into(), retry_after_ms: 50 };
            assert_eq!(Response::from(failure.clone()), Response::error(format!("{code} too few (retry in 50 ms)")));
            assert_eq!(Response::from(Failure { retry_after_ms: 0, ..failure }), Response::error(format!("{code} too few")));
        }
    }
}
