//! Writes of one key, and the choice between a plain write and a transaction.

use super::increment::Increment;
use super::{Backend, Consistency, Part, Read, unexpected, unexpected_reply};
use crate::message::idempotency::RecordId;
use crate::message::operation::{Amend, Amendment, Edit, Operation};
use crate::message::{
    Change, Condition, ETag, Expiry, Failure, Found, KeyRead, KeyStep, PlainWrite, Quorum, Receipt, Reply, Request, StepWrite,
    TTL_ABSOLUTE, TransactionOutcome, TransactionRequest, WriteExpiry,
};
use bytes::Bytes;

/// A write of one key.
#[derive(Clone, Debug)]
pub struct Write {
    pub key: Bytes,
    pub change: Change,
    pub options: WriteOptions,
}

/// The default is an unconditional write to a majority that supersedes the stored versions.
#[derive(Clone, Debug)]
pub struct WriteOptions {
    /// When the written values expire. By default a whole value never does, and a part expires with its key.
    pub expiry: Option<Expiry>,
    pub guard: Guard,
    /// The signed context whose versions are superseded; empty for all. Of guarded writes, only a put uses it.
    pub context: Bytes,
    /// Ignored by a guarded write, which needs a majority of the owners.
    pub w: Quorum,
    /// Only owners count towards W.
    pub strict: bool,
    /// 0 for the default.
    pub deadline_ms: u32,
    /// Whether the receipt of a plain put has a context. Other receipts always do.
    pub wants_context: bool,
    /// The dotted path whose new value is returned, with conflicts resolved by last-writer-wins. It takes a transaction.
    pub returned: Option<String>,
    /// Makes the write a transaction that runs only once for this id.
    pub reply_record: Option<RecordId>,
}

/// The tests and reads that a write performs atomically with its change. The default has none.
#[derive(Clone, Debug, Default)]
pub struct Guard {
    pub(crate) scope: Scope,
    pub(crate) conditions: Vec<Condition>,
    pub(crate) wants_value: bool,
    /// Whether that value's conflicts are resolved by last-writer-wins.
    pub(crate) last_writer_wins: bool,
}

/// The part of a key that a guard tests, and whose tags and previous value it reports.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) enum Scope {
    /// The whole key, except that [`Condition::Absent`] tests the path of the change.
    #[default]
    Key,
    /// A dotted path.
    Path(String),
}

/// The reply to a write.
#[derive(Debug)]
pub enum Written {
    /// A plain write reached its quorum.
    Plain(Receipt),
    /// A plain [`Change::Expire`] found no key.
    Missing,
    /// A transaction was evaluated. Its first result is that of the guard, and its last that of the change.
    Transacted(TransactionOutcome),
    /// Likewise, with the new value that was asked for.
    Returned(TransactionOutcome, Box<Found>),
}

/// The outcome of a plain or guarded write. Tags are those at the guard's path; a plain write reports none.
#[derive(Debug)]
pub enum Verdict {
    Applied {
        /// Absent if the change was not needed, or the reply to the publication of an object was lost.
        receipt: Option<Box<Receipt>>,
        previous_etag: Option<ETag>,
        etag: Option<ETag>,
        /// 0 unless a transaction wrote.
        fencing_token: u64,
        /// The new value, if it was asked for and exists.
        value: Option<Box<Found>>,
    },
    /// The condition with this index was false. Nothing was written.
    ConditionFailed { index: usize, current: Option<ETag> },
}

impl Default for WriteOptions {
    #[inline]
    fn default() -> WriteOptions {
        WriteOptions {
            expiry: None,
            guard: Guard::default(),
            context: Bytes::new(),
            w: Quorum::Default,
            strict: false,
            deadline_ms: 0,
            wants_context: false,
            returned: None,
            reply_record: None,
        }
    }
}

impl Guard {
    /// A guard on the whole key.
    pub fn of(conditions: impl IntoIterator<Item = Condition>) -> Guard {
        Guard { conditions: conditions.into_iter().collect(), ..Guard::default() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.conditions.is_empty() && !self.wants_value
    }

    /// The step of a transaction that runs the guard.
    pub(crate) fn into_step(self, key: Bytes) -> KeyStep {
        let Guard { scope, conditions, wants_value, last_writer_wins } = self;
        let part = if let Scope::Path(path) = scope { Part::Path(path) } else { Part::Whole };
        KeyStep { part, conditions, wants_value, last_writer_wins, ..KeyStep::new(key) }
    }
}

impl Write {
    /// Uses a plain write if one can express this, since that needs no majority of owners. Otherwise runs a transaction.
    pub async fn send(self, backend: &impl Backend) -> Result<Written, Failure> {
        // The rare branches are boxed, so that they do not enlarge the future of every plain write.
        if !self.is_plain() {
            return Box::pin(self.transact(backend)).await;
        }

        let expiry = match self.options.expiry {
            Some(Expiry::Keep) => Box::pin(self.read_expiry(backend)).await?,
            _ => self.plain_expiry(),
        };
        match self.change {
            Change::Increment { path, amount } => {
                let Write { key, options, .. } = self;
                Box::pin(Increment { key, path, amount, expiry, options }.send(backend)).await
            }
            _ => Written::of(backend.call(self.with_expiry(expiry)).await),
        }
    }

    /// Sends a put that revises what a read has found: its fields keep their expiries, and unchanged counters
    /// and sets stay what they are. Requires: the write has the context of that read, and no guard.
    pub(crate) async fn revise(self, found: &Found, backend: &impl Backend) -> Result<Written, Failure> {
        // That read has given the expiry of the first field to end, and new fields need that of the last.
        let mut expires_at = found.expires_at();
        if !expires_at.is_never() {
            let summary = Read { r: self.options.w, ..self.summary_read() }.send(backend).await?.into_found();
            expires_at = summary.map_or(expires_at, |summary| summary.expires_at());
        }

        let expiry = WriteExpiry::AsRead(KeyRead { expires_at: Some(expires_at), is_majority: false });
        Written::of(backend.call(self.with_expiry(expiry)).await)
    }

    /// Reads the expiry that the write is to keep, from a majority of owners. A transaction would ignore W, and a patch's context.
    async fn read_expiry(&self, backend: &impl Backend) -> Result<WriteExpiry, Failure> {
        // A stale replica may have an expiry that has been extended since.
        let read = Read { consistency: Consistency::Strict, ..self.summary_read() };
        let expires_at = read.send(backend).await?.into_found().map(|found| found.expires_at());
        Ok(WriteExpiry::AsRead(KeyRead { expires_at, is_majority: true }))
    }

    fn summary_read(&self) -> Read {
        Read { part: Part::SUMMARY, last_writer_wins: true, deadline_ms: self.options.deadline_ms, ..Read::of(self.key.clone()) }
    }

    #[inline]
    fn plain_expiry(&self) -> WriteExpiry {
        WriteExpiry::of(&self.change, self.options.expiry.unwrap_or(self.change.default_expiry()))
    }

    fn is_plain(&self) -> bool {
        let has_plain_expiry = match self.options.expiry {
            None | Some(Expiry::Never) => true,
            Some(Expiry::After(_) | Expiry::Keep) if self.change == Change::Expire => false,
            Some(Expiry::After(ms) | Expiry::At(ms)) => (1..TTL_ABSOLUTE).contains(&ms),
            Some(Expiry::Keep) => true,
        };
        has_plain_expiry && !self.options.needs_transaction()
    }

    /// Requires: a plain request can express the write without a read.
    #[inline]
    pub(crate) fn into_request(self) -> Request {
        debug_assert!(self.is_plain() && self.options.expiry != Some(Expiry::Keep));
        let expiry = self.plain_expiry();
        self.with_expiry(expiry)
    }

    #[inline]
    fn with_expiry(self, expiry: WriteExpiry) -> Request {
        let Write { key, change, options: WriteOptions { context, w, strict, deadline_ms, wants_context, .. } } = self;
        let wants_context = wants_context || !matches!(change, Change::Put(_));

        // A client that can retry adds its own token.
        let retry = None;
        let write = PlainWrite::new(key, change, expiry);
        Request::Write(PlainWrite { context, w, strict, deadline_ms, retry, wants_context, ..write })
    }

    async fn transact(self, backend: &impl Backend) -> Result<Written, Failure> {
        let Write { key, change, options } = self;
        let expiry = options.expiry.unwrap_or(change.default_expiry());
        let path = change.path().to_string();

        let write = match change {
            Change::Increment { amount, .. } => return options.amend(backend, key, path, Amend::Increment(amount)).await,
            Change::Put(body) if !options.context.is_empty() => StepWrite::PutWithContext(body, expiry, options.context.clone()),
            Change::Delete { .. } => Edit { change, expiry: Expiry::Never }.into(),
            change => Edit { change, expiry }.into(),
        };
        options.write_under_guard(backend, key, path, write).await
    }
}

impl WriteOptions {
    /// True if they need a transaction, whatever the change.
    pub(crate) fn needs_transaction(&self) -> bool {
        !self.guard.is_empty() || self.returned.is_some() || self.reply_record.is_some()
    }

    /// True if they ask for more than tests of tags. A client that does so has no need to work with peers that lack amendments.
    #[cfg(feature = "server")]
    pub(super) fn is_amending(&self) -> bool {
        let tests_field = self.guard.conditions.iter().any(|condition| condition.field_test().is_some());
        tests_field || self.returned.is_some() || self.reply_record.is_some()
    }

    pub(super) async fn amend(self, backend: &impl Backend, key: Bytes, path: String, amend: Amend) -> Result<Written, Failure> {
        let expiry = self.expiry.filter(|expiry| *expiry != Expiry::Keep);
        let write = Operation::from(Amendment { path: path.clone(), amend, expiry });
        self.write_under_guard(backend, key, path, write.into()).await
    }

    /// `path` is the one that the write changes.
    async fn write_under_guard(
        self,
        backend: &impl Backend,
        key: Bytes,
        path: String,
        write: StepWrite,
    ) -> Result<Written, Failure> {
        let tests_path = self.guard.scope == Scope::Key && self.guard.conditions.contains(&Condition::Absent) && !path.is_empty();
        let guard = self.guard.clone().into_step(key.clone());
        let steps = if tests_path {
            // The first and last steps report the tags of the whole key, while the guard tests only the path.
            vec![KeyStep::new(key.clone()), guard.at(Part::Path(path)), KeyStep::new(key.clone()).then(write)]
        } else {
            vec![guard.then(write)]
        };

        Ok(match self.transact(backend, key, steps).await? {
            (outcome, None) => Written::Transacted(outcome),
            (outcome, Some(value)) => Written::Returned(outcome, value),
        })
    }

    /// Runs steps on a key. Returns their outcome, and the value that was asked for, if there is one.
    pub(super) async fn transact(
        &self,
        backend: &impl Backend,
        key: Bytes,
        mut steps: Vec<KeyStep>,
    ) -> Result<(TransactionOutcome, Option<Box<Found>>), Failure> {
        // The write has succeeded by then, so the siblings of another field must not look like its failure.
        steps.extend(self.returned.clone().map(|path| KeyStep::on(key, Part::Path(path)).returning_value()));
        let transaction = TransactionRequest { deadline_ms: self.deadline_ms, ..TransactionRequest::new(steps) };
        let mut outcome = backend.transact(transaction.once(self.reply_record)).await?;

        let has_value = self.returned.is_some() && outcome.succeeded();
        let value = outcome.results.pop_if(|_| has_value).and_then(|result| result.previous);
        Ok((outcome, value.map(Box::new)))
    }
}

impl Written {
    #[inline]
    pub(super) fn of(reply: Reply) -> Result<Written, Failure> {
        match reply {
            Reply::Written(receipt) => Ok(Written::Plain(receipt)),
            Reply::Missing(_) => Ok(Written::Missing),
            other => Err(unexpected(other)),
        }
    }

    /// The new value, if an increment has added to a plain integer.
    pub(crate) fn sum(&self) -> Option<i64> {
        if let Written::Transacted(outcome) = self { outcome.results.first()?.number } else { None }
    }

    /// The receipt of a write that has no guard, and is not a [`Change::Expire`].
    #[inline]
    pub(crate) fn into_receipt(self) -> Result<Receipt, Failure> {
        let receipt = match self {
            Written::Plain(receipt) => Some(receipt),
            Written::Missing => None,
            Written::Transacted(mut outcome) | Written::Returned(mut outcome, _) => {
                outcome.results.pop().and_then(|result| result.receipt)
            }
        };
        receipt.ok_or_else(unexpected_reply)
    }

    pub fn into_verdict(self) -> Result<Verdict, Failure> {
        let plain = |receipt| Verdict::Applied { receipt, previous_etag: None, etag: None, fencing_token: 0, value: None };
        match self {
            Written::Plain(receipt) => Ok(plain(Some(Box::new(receipt)))),
            Written::Missing => Ok(plain(None)),
            Written::Transacted(outcome) => Verdict::of(outcome),
            Written::Returned(outcome, value) => Ok(Verdict::of(outcome)?.with_value(Some(value))),
        }
    }
}

impl Verdict {
    /// Interprets a guarded write, or the publication of an object.
    pub(crate) fn of(outcome: TransactionOutcome) -> Result<Verdict, Failure> {
        let TransactionOutcome { mut results, failed_condition, fencing_token, .. } = outcome;
        let previous_etag = results.first().and_then(|guard| guard.previous_etag);
        let last = results.pop().ok_or_else(unexpected_reply)?;

        Ok(match failed_condition {
            Some(index) => Verdict::ConditionFailed { index: index as usize, current: previous_etag },
            None => {
                Verdict::Applied { receipt: last.receipt.map(Box::new), previous_etag, etag: last.etag, fencing_token, value: None }
            }
        })
    }

    pub(super) fn with_value(mut self, returned: Option<Box<Found>>) -> Verdict {
        if let Verdict::Applied { value, .. } = &mut self {
            *value = returned;
        }
        self
    }
}
