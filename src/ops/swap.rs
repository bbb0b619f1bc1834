//! Compare-and-swap.

use super::attempts::Attempts;
use super::difference::difference;
use super::read::check_no_object;
use super::{Backend, Change, Consistency, Guard, Read, Verdict, Write, WriteOptions, invalid};
use crate::message::{Body, Condition, ETag, Expiry, Failure, Found, Value};
use bytes::Bytes;
use std::time::Duration;

/// The default number of attempts.
pub(crate) const SWAP_ATTEMPTS: u32 = 100;
/// The longest pause between attempts.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Replaces a value by a function of it, unless another client writes in between.
#[derive(Debug)]
pub struct Swap {
    pub(crate) key: Bytes,
    pub(crate) expiry: Expiry,
    pub(crate) last_writer_wins: bool,
    pub(crate) attempts_max: u32,
    /// The timeout of each request; 0 for the default.
    pub(crate) deadline_ms: u32,
}

impl Swap {
    /// A swap that keeps the key's expiry.
    pub fn of(key: Bytes) -> Swap {
        Swap { key, expiry: Expiry::Keep, last_writer_wins: false, attempts_max: SWAP_ATTEMPTS, deadline_ms: 0 }
    }

    /// Calls `change` with the current value, and writes the body that it returns. Bytes keep the old content type, and of a
    /// document only the difference is written. Returns the last attempt's verdict with the other result of `change`, or `None` if
    /// `change` declined to write.
    pub async fn run<T, E: From<Failure>, F: Future<Output = Result<Option<(T, Body)>, E>>>(
        &self,
        backend: &impl Backend,
        mut change: impl FnMut(Option<Found>) -> F,
    ) -> Result<Option<(T, Verdict)>, E> {
        let mut attempts = Attempts::proportional(self.attempts_max, PAUSE_MAX);
        let mut last = None;
        while !matches!(last, Some((_, Verdict::Applied { .. }))) && attempts.next(backend.runtime()).await {
            let found = self.read(backend).await?;
            let unchanged =
                found.as_ref().map_or(Condition::Absent, |found| Condition::Matches(vec![ETag::of(&found.dots, false)]));

            let Some((result, body)) = change(found.clone()).await? else { return Ok(None) };
            let change = match (found, body) {
                (Some(old), body @ Body::Bytes(_)) => Change::Put(body.with_content_type_of(old.value.as_ref())),
                // An empty patch would write nothing, and so get no fencing token.
                (Some(old), body) if self.expiry == Expiry::Keep => {
                    difference(&old, &body).filter(|patch| patch != "{}").map_or(Change::Put(body), Change::Merge)
                }
                (_, body) => Change::Put(body),
            };

            let Swap { expiry, deadline_ms, .. } = *self;
            let options =
                WriteOptions { expiry: Some(expiry), deadline_ms, guard: Guard::of([unchanged]), ..WriteOptions::default() };
            let write = Write { key: self.key.clone(), change, options };
            last = Some((result, write.send(backend).await?.into_verdict()?));
        }

        Ok(last)
    }

    /// Refuses a large object, and a counter or a set, which a put would turn into a plain value.
    async fn read(&self, backend: &impl Backend) -> Result<Option<Found>, Failure> {
        let Swap { last_writer_wins, deadline_ms, .. } = *self;
        let read = Read { consistency: Consistency::Linearizable, last_writer_wins, deadline_ms, ..Read::of(self.key.clone()) };

        match read.send(backend).await?.into_found() {
            Some(Found { value: Some(Value::Counter(_) | Value::Set(_)), .. }) => {
                Err(invalid("the key holds a counter or a set, which compare-and-swap would replace with a plain value"))
            }
            Some(found) => {
                check_no_object(&found)?;
                Ok(Some(found))
            }
            None => Ok(None),
        }
    }
}
