//! Transactions on one key, shared by [`Db`](crate::Db) and the command line.

use super::manifests::check_no_object;
use super::request::failure;
use super::{Client, Read};
use crate::message::{
    Body, Condition, ETag, Expiry, Failure, FailureKind, Found, Get, KeyOperation, Missing, Mutation, PatchBody, Quorum, Receipt,
    Transaction, TransactionOutcome, Value,
};
use bytes::Bytes;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The default number of attempts of a compare-and-swap loop.
pub(crate) const SWAP_ATTEMPTS: u32 = 100;
/// The longest pause between them.
const SWAP_BACKOFF_MAX: Duration = Duration::from_secs(1);

/// The result of a conditional write. Its tags are those of the whole key.
pub(crate) enum Verdict {
    Applied { etag: Option<ETag>, fencing_token: u64, receipt: Option<Box<Receipt>> },
    ConditionFailed { current: Option<ETag> },
}

/// Requires: the first operation is on the whole key, and the last one is the write.
impl From<TransactionOutcome> for Verdict {
    fn from(mut outcome: TransactionOutcome) -> Verdict {
        if !outcome.succeeded() {
            return Verdict::ConditionFailed { current: outcome.results[0].previous_etag };
        }
        let result = outcome.results.pop().expect("each operation has a result");
        Verdict::Applied { etag: result.etag, fencing_token: outcome.fencing_token, receipt: result.receipt.map(Box::new) }
    }
}

impl Client {
    /// Writes if the condition holds. `Absent` tests the mutation's path, and any other condition the whole key.
    pub(crate) async fn write_if(
        &self,
        key: Bytes,
        condition: Condition,
        mutation: Mutation,
        deadline_ms: u32,
    ) -> Result<Verdict, Failure> {
        let whole = KeyOperation::new(key);
        let operations = match &mutation {
            Mutation::Set(path, ..) | Mutation::Delete(path) if condition == Condition::Absent && !path.is_empty() => {
                vec![whole.clone(), whole.clone().at(path).when(condition), whole.then(mutation)]
            }
            _ => vec![whole.when(condition).then(mutation)],
        };
        Ok(self.transact(Transaction { operations, deadline_ms }).await?.into())
    }

    /// Reads in a transaction. A missing value has no context.
    pub(super) async fn get_linearizable(&self, get: Get) -> Result<Read, Failure> {
        if get.r != Quorum::Default || !get.session.is_empty() {
            return Err(invalid("a linearizable read takes no quorum or session"));
        }
        let found = self.read(KeyOperation::new(get.key).at(get.path), get.last_writer_wins, get.deadline_ms).await?;
        Ok(found.map_or(Read::Missing(Missing { context: Bytes::new(), answered: 0 }), Read::Found))
    }

    async fn read(&self, target: KeyOperation, last_writer_wins: bool, deadline_ms: u32) -> Result<Option<Found>, Failure> {
        let operations = vec![KeyOperation { last_writer_wins, ..target.returning_value() }];
        Ok(self.transact_with_manifests(Transaction { operations, deadline_ms }).await?.results.remove(0).previous)
    }
}

/// The mutation that has the effect of a patch.
pub(crate) fn patch_mutation(patch: PatchBody, ttl_ms: u64) -> Result<Mutation, Failure> {
    match patch {
        PatchBody::Set { path, json } => Ok(Mutation::Set(path, json, Expiry::from_ttl(ttl_ms))),
        PatchBody::Merge { json } => Ok(Mutation::Merge(json, Expiry::from_ttl(ttl_ms))),
        _ => Err(invalid("updates of counters and sets cannot be conditional")),
    }
}

pub(super) fn invalid(reason: &str) -> Failure {
    failure(FailureKind::BadRequest, format!("{reason}; nothing was done"))
}

/// A compare-and-swap loop. The caller alternates `read` and `write` until `write` has a verdict.
pub(crate) struct Swap {
    pub(crate) key: Bytes,
    pub(crate) expiry: Expiry,
    pub(crate) last_writer_wins: bool,
    pub(crate) attempts_max: u32,
    /// The timeout of each request.
    pub(crate) deadline_ms: u32,
    client: Client,
    attempts: u32,
}

/// The read of one attempt.
pub(crate) struct Observed {
    pub(crate) found: Option<Found>,
    started: Instant,
}

impl Swap {
    pub(crate) fn new(client: &Client, key: Bytes) -> Swap {
        Swap {
            key,
            expiry: Expiry::Keep,
            last_writer_wins: false,
            attempts_max: SWAP_ATTEMPTS,
            deadline_ms: 0,
            client: client.clone(),
            attempts: 0,
        }
    }

    /// Refuses a large object, and a counter or a set, which a put would turn into a plain value.
    pub(crate) async fn read(&self) -> Result<Observed, Failure> {
        let started = Instant::now();
        match self.client.read(KeyOperation::new(self.key.clone()), self.last_writer_wins, self.deadline_ms).await? {
            Some(Found { value: Some(Value::Counter(_) | Value::Set(_)), .. }) => {
                Err(invalid("the key holds a counter or a set, which compare-and-swap would replace with a plain value"))
            }
            found => found.iter().try_for_each(check_no_object).map(|()| Observed { found, started }),
        }
    }

    /// Replaces the observed value; bytes keep its content type. If it has changed and attempts remain, backs off and returns `None`.
    pub(crate) async fn write(&mut self, observed: Observed, body: Body) -> Result<Option<Verdict>, Failure> {
        let Observed { found, started } = observed;
        let condition = found.as_ref().map_or(Condition::Absent, |found| Condition::Matches(vec![ETag::of(&found.dots, false)]));
        let body = match (found.and_then(|found| found.value), body) {
            (Some(Value::Typed(old)), Body::Bytes(bytes)) => Body::Typed(old.with_bytes(&bytes)),
            (_, body) => body,
        };
        let verdict = self.client.write_if(self.key.clone(), condition, Mutation::Put(body, self.expiry), self.deadline_ms).await?;
        self.attempts += 1;
        if matches!(verdict, Verdict::Applied { .. }) || self.attempts >= self.attempts_max {
            return Ok(Some(verdict));
        }
        // Contenders collide for as long as an attempt takes, so that is the unit of the backoff.
        let ceiling = started.elapsed().saturating_mul(1 << self.attempts.min(5)).min(SWAP_BACKOFF_MAX);
        sleep(ceiling.mul_f64(rand::random())).await;
        Ok(None)
    }
}
